"use strict";
// Updates ages between server events, flags a lost connection, opens dialogs and handles keyboard shortcuts.
(() => {
  const LIVE_MS = 4000; // longer than the console waits for voters that hang, so that it is not blamed for them
  const UNITS = [[86400, "d", 3600, "h"], [3600, "h", 60, "min"], [60, "min", 1, "s"]];
  const WORDS = { for: (text) => `for ${text}`, ago: (text) => `${text} ago`, in: (text) => `in ${text}`, old: (text) => `${text} old` };
  const find = (selector) => document.querySelector(selector);

  // Must match `times.format_age`; a test compares them.
  function length(seconds) {
    const whole = Math.round(seconds);
    for (const [size, unit, partSize, part] of UNITS) {
      if (whole >= size) {
        const rest = Math.floor((whole % size) / partSize);
        return rest ? `${Math.floor(whole / size)} ${unit} ${rest} ${part}` : `${Math.floor(whole / size)} ${unit}`;
      }
    }
    return `${whole} s`;
  }

  function aged(past, kind) {
    let away = Math.max(0, kind === "in" ? -past : past);
    if (kind === "in" && away > 60) away -= away % 60;
    return WORDS[kind](length(away));
  }

  window.fencepost = { aged };

  let lastEvent = Date.now();
  let ahead = 0; // offset of the console's clock from the browser's

  function takeClock() {
    lastEvent = Date.now();
    const now = find("#now");
    if (now) ahead = Number(now.value) - lastEvent;
  }

  function tick() {
    const now = Date.now() + ahead;
    for (const each of document.querySelectorAll("time[data-age]")) {
      const past = (now - Date.parse(each.dateTime)) / 1000;
      each.textContent = aged(past, each.dataset.age);
    }
    const lost = find("#lost");
    if (!lost || document.hidden) return;
    const silent = Date.now() - lastEvent;
    document.body.classList.toggle("silent", silent > LIVE_MS);
    lost.querySelector("time").textContent = WORDS.ago(length(silent / 1000));
  }

  // The chart is one tab stop, so that the keyboard reaches the problems below it quickly.
  function moveInChart(event) {
    const bars = [...document.querySelectorAll(".periods a")];
    const at = bars.indexOf(event.target);
    const to = { ArrowLeft: at - 1, ArrowRight: at + 1, Home: 0, End: bars.length - 1 }[event.key];
    if (at < 0 || to === undefined) return;
    event.preventDefault();
    bars[to]?.focus();
  }

  function onKey(event) {
    const typing = event.target.closest("input, textarea, select, dialog[open]");
    if (typing || event.ctrlKey || event.metaKey || event.altKey) return;
    if (event.key === "?") find("#keys")?.showModal();
    else if (event.key === "z") find("#zone")?.togglePopover();
    else if (/^[1-9]$/.test(event.key)) find(`nav [data-key="${event.key}"]`)?.click();
    else moveInChart(event);
  }

  // Each tick in a bulk dialog replaces its form. The typed count is not kept, because it confirmed other runs.
  const keptInputs = new Map();

  function restoreInputs() {
    for (const input of document.querySelectorAll("#choices ~ * [data-keep]")) {
      const kept = keptInputs.get(input.name);
      if (!kept || kept === input) continue;
      if (input.type === "text") input.value = kept.value;
      else input.checked = kept.checked && kept.value === input.value;
    }
  }

  // A link with `rerun` opens the dialog once. Back, Reload and a change of time zone then show only the list.
  function forgetRerunLink() {
    const url = new URL(location);
    if (!url.searchParams.has("rerun")) return;
    url.searchParams.delete("rerun");
    history.replaceState(history.state, "", url);
    const back = find("#zone [name=back]");
    if (back) back.value = back.value.split("?")[0] + url.search;
  }

  document.addEventListener("input", (event) => {
    if (event.target.matches("[data-keep]")) keptInputs.set(event.target.name, event.target);
  });
  document.addEventListener("DOMContentLoaded", () => {
    takeClock();
    if (find("#question")) forgetRerunLink();
    const zone = find("input[data-browser-zone]");
    if (zone) zone.value = Intl.DateTimeFormat().resolvedOptions().timeZone;
    find("[data-browser-zone-name]")?.append(`, ${zone.value}`);
    for (const each of document.querySelectorAll("nav [aria-current]")) {
      const bar = each.parentElement; // on a phone it is longer than the screen
      bar.scrollLeft = each.offsetLeft - bar.offsetLeft - (bar.clientWidth - each.offsetWidth) / 2;
    }
    setInterval(tick, 1000);
  });
  document.addEventListener("visibilitychange", () => { lastEvent = Date.now(); });
  document.addEventListener("keydown", onKey);
  document.addEventListener("htmx:sse:after:message", takeClock);
  document.addEventListener("htmx:config:request", (event) => {
    event.detail.ctx.request.headers["Console-Root"] = document.body.dataset.root; // fragments are inserted into this page
  });
  let isPageTurned = false; // in a bulk dialog, whose pager is below its list
  document.addEventListener("htmx:before:swap", (event) => {
    // A late response must not reopen a closed dialog, continue a stopped bulk action or replace an outcome.
    const source = event.detail.ctx?.sourceElement;
    if (source?.matches("[data-step], #choices, #choices *") && !source.isConnected) event.preventDefault();
    else isPageTurned ||= source?.matches("[data-turns-page]");
  });
  document.addEventListener("htmx:after:swap", () => {
    const question = find("#question");
    if (question?.childElementCount && !question.open) {
      question.showModal();
      question.scrollTop = 0; // the browser has scrolled to the first field, past the title and the cautions
    }
    if (isPageTurned) {
      find("#choices h3")?.focus();
      find("#choices")?.scrollIntoView();
      isPageTurned = false;
    }
    restoreInputs();
  });
  document.addEventListener("close", (event) => {
    if (event.target.id !== "question") return;
    event.target.replaceChildren();
    keptInputs.clear();
  }, true);
})();
