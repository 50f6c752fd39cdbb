"""Scenarios of periods that an edit leaves without an occurrence. As in `scenarios.py`, they assert nothing."""

from itertools import product

from msgspec import UNSET

from fencepost.runner.checkpoint.ops.schedule_ops import Apply, Omitted, Review, SetEnabled
from fencepost.runner.schedule_spec import After, Cron, Missed, Omission
from tests.support.checkpoint import owned_checkpoint, spec
from tests.support.once import DAILY, at

EVENING = Cron("0 20 * * *")
UNRELATED = spec("unrelated", schedule_id="unrelated")


def omit_second_day(driver, has_no_skip=UNSET, **settings):
    """Move the start of `tick` past its second day, with the review that the owner adds to such an edit."""
    omitted = Omitted("demo/tick", Omission(at(2, 20), 0, "day", has_no_skip), is_kept=True)
    edited = spec(trigger=EVENING, start_ms=at(3), **settings)
    driver.do(Apply(driver.operation(), (), (edited,), review=Review(2**31, omitted=(omitted,))))


def pass_second_day(driver):
    driver.now_ms = at(2, 21)
    driver.materialise()


def omitted_day_beside_a_missed_one(timezone, has_no_skip, has_once):
    """No offsets of Europe/London are stored, so the date of the missed occurrence is only a guess there."""
    settings = {"timezone": timezone, "required": True, "once": DAILY if has_once else UNSET}
    driver = owned_checkpoint(UNRELATED)
    driver.now_ms = at(1)
    driver.apply(spec(trigger=EVENING, **settings))
    driver.now_ms = at(1, 22)
    driver.materialise(missed=(Missed(at(1, 20), at(1, 20), 1, "missed_window"),))
    omit_second_day(driver, has_no_skip or UNSET, **settings)
    pass_second_day(driver)


def dependant_of_an_omitted_day(required, is_paused, has_once):
    settings = {"required": required == "upstream", "once": DAILY if has_once else UNSET}
    driver = owned_checkpoint(UNRELATED)
    driver.now_ms = at(1, 22)
    driver.apply(
        spec(trigger=EVENING, **settings), spec("dependant", trigger=After("tick"), required=required != "none")
    )
    if is_paused:
        driver.do(SetEnabled(driver.operation(), "demo", "dependant", False))
    omit_second_day(driver, **settings)
    if is_paused:
        driver.do(SetEnabled(driver.operation(), "demo", "dependant", True))
    pass_second_day(driver)


BOTH = (False, True)
SCENARIOS = {
    omitted_day_beside_a_missed_one: product(("UTC", "Europe/London"), BOTH, BOTH),
    dependant_of_an_omitted_day: product(("upstream", "dependant", "none"), BOTH, BOTH),
}
