"use strict";
// Sends each form once at a time, and keeps it on the page if the console's reply does not arrive.
(() => {
  const isChange = (ctx) => ctx.request.method === "POST";
  const dialog = () => document.querySelector("#question");
  const copyOf = (id) => document.getElementById(id).content.firstElementChild.cloneNode(true);

  function setBusy(form, isBusy) {
    form.ariaBusy = String(isBusy);
    for (const button of form.querySelectorAll("button:not([type=button])")) button.disabled = isBusy;
  }

  // A proxy's error page or sign-in page says nothing about the request, and nor does a crash of the console.
  function isReply(ctx) {
    return ctx.text !== undefined && ctx.response.headers.has("Console-Reply") && ctx.response.status < 500;
  }

  // The console could not read the request, or the session has ended.
  const isRejection = (ctx) => isReply(ctx) && ctx.response.status >= 400;

  function describeRejection(ctx) {
    if (ctx.response.status === 401) return copyOf("signed-out");
    const page = new DOMParser().parseFromString(ctx.text, "text/html");
    const notice = copyOf("not-loaded");
    notice.querySelector("span").textContent = (page.querySelector("h1") ?? page.body).textContent;
    return notice;
  }

  // The form keeps its key, so sending it again applies it at most once. Another console may get it, and must know.
  function markAsSent(form) {
    for (const name of ["resent", "lost_reply"]) {
      if (form.elements[name]) continue;
      form.append(Object.assign(document.createElement("input"), { type: "hidden", name, value: "true" }));
    }
  }

  function showInForm(form, notice) {
    form.querySelector(`[data-notice=${notice.dataset.notice}]`)?.remove();
    const buttons = form.querySelector(":scope > .acts");
    form.insertBefore(notice, buttons);
    for (const retry of buttons?.querySelectorAll("button[hidden]") ?? []) retry.hidden = false;
    notice.focus();
  }

  function showInDialog(notice) {
    const frame = copyOf("notice-dialog");
    frame.querySelector(".acts").before(notice);
    dialog().replaceChildren(frame);
    if (!dialog().open) dialog().showModal();
  }

  function reportFailure(ctx) {
    const source = ctx.sourceElement;
    const form = source.isConnected ? source.closest("form") : null;
    const isLost = isChange(ctx) && !isReply(ctx);
    const notice = isRejection(ctx) ? describeRejection(ctx) : copyOf(isLost ? "lost-reply" : "not-loaded");
    if (form && isLost) markAsSent(form);
    const close = form?.querySelector("[command=close]");
    if (close && isLost) close.textContent = "Close"; // "Leave them" would promise that nothing has changed
    if (form) {
      showInForm(form, notice);
    } else if (source.isConnected || isLost) {
      notice.querySelector("[data-retry]")?.remove(); // the form is gone
      showInDialog(notice);
    }
  }

  // The reply to a double click's first half can put another button under the pointer, such as Stop or Try again.
  document.addEventListener("click", (event) => {
    if (event.detail < 2 || !event.target.closest(":is(dialog, #review) .btn")) return;
    event.preventDefault();
    event.stopPropagation();
  }, true);
  // A reload leads to the sign-in page, but would discard a form.
  document.addEventListener("htmx:sse:error", (event) => {
    if (event.detail.status !== 401) return;
    const form = document.querySelector("#question form") ?? document.querySelector("#review form");
    if (!form) location.reload();
    else if (!form.querySelector("[data-notice=session]")) showInForm(form, copyOf("signed-out"));
  });
  document.addEventListener("htmx:config:request", (event) => {
    const { ctx } = event.detail;
    if (!isChange(ctx)) return;
    if (ctx.sourceElement.ariaBusy === "true") event.preventDefault();
    else setBusy(ctx.sourceElement, true);
    ctx.sourceElement.querySelector("#refusal p")?.remove(); // it says nothing about this request
  });
  document.addEventListener("htmx:after:request", (event) => {
    if (!isReply(event.detail.ctx) || isRejection(event.detail.ctx)) event.preventDefault();
  });
  document.addEventListener("htmx:finally:request", (event) => {
    const { ctx } = event.detail;
    if (isChange(ctx)) setBusy(ctx.sourceElement, false);
    if (isReply(ctx) && !isRejection(ctx)) {
      // A refused form stays on the page, and its outcome is now known.
      for (const notice of ctx.sourceElement.querySelectorAll("[data-notice]")) notice.remove();
      return;
    }
    const { aborted, reason } = ctx.request.signal;
    const isSuperseded = aborted && reason !== "timeout"; // by the preview of a later tick
    // Live regions and output try again by themselves.
    if (isChange(ctx) || (ctx.target === dialog() && !isSuperseded)) reportFailure(ctx);
  });
})();
