"""The application on virtual time. The provider's statement shows what was paid."""

import logging
import re
from datetime import timedelta
from io import StringIO
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest import skipUnless
from unittest.mock import patch

from django.core.management import CommandError, call_command
from django.db import OperationalError, connection, transaction
from django.test import Client, TransactionTestCase

import fencepost
import fencepost.testing
from billing import payments, provider, tasks
from billing.models import Customer, Method, Payment, State, not_charged
from mock_provider import Fault, MockProvider

PAST_RETENTION = payments.RETENTION + timedelta(days=1)


class BillingTestCase(TransactionTestCase):
    """One customer, whose charge for today has a row but no job yet."""

    method = Method.CARD
    state_when_busy = "sent"

    def setUp(self):
        folder = Path(self.enterContext(TemporaryDirectory()))
        self.provider = self.enterContext(MockProvider(folder / "statement").running())
        self.enterContext(self.settings(PROVIDER_URL=self.provider.url, API_TOKEN="test"))
        self.cluster = self.enterContext(fencepost.testing.Client())
        self.enterContext(patch.object(tasks, "client", lambda *_: self.cluster))
        self.enterContext(patch("django.utils.timezone.now", lambda: self.cluster.now))
        self.enterContext(patch.object(logging.getLogger("fencepost"), "handlers", [logging.NullHandler()]))
        self.enterContext(patch.object(payments, "RECONNECT_DELAY_S", 0))
        self.provider.clock = lambda: self.cluster.now
        self.client = Client(headers={"Authorization": "Bearer test"})
        self.day = self.cluster.now.date()
        self.customer = Customer.objects.create(method=self.method)
        self.charge = payments.add_charge(self.customer.pk, self.day)
        self.reference = self.charge.reference  # of the payment that the operator's steps below act on

    def sweep(self, *faults):
        self.provider.faults[self.customer.pk] = list(faults)
        tasks.sweep()
        self.cluster.advance("1m")

    def request_refund(self):
        return self.client.post(f"/customers/{self.customer.pk}/refunds/{self.day}")

    def job(self):
        return self.cluster.job(self.reference, namespace=tasks.NAMESPACE)

    def resolve(self, outcome):
        self.cluster.resolve(self.job().status().run_id, outcome, because="checked")

    def rerun(self):
        self.cluster.rerun(self.job().status().run_id)
        self.cluster.advance("1m")

    def confirm_unpaid(self, key=None):
        call_command("confirm_unpaid", key or self.reference, stdout=StringIO())
        self.cluster.advance("1m")

    def after_sending(self, action):
        send = provider.send

        def send_and_act(*args, **options):
            answer = send(*args, **options)
            action()
            return answer

        return patch.object(provider, "send", send_and_act)

    def pay_without_recording(self):
        outage = patch.object(Payment, "save", side_effect=OperationalError)
        with self.after_sending(outage.start), patch.object(payments, "RECORD_WITHIN_S", 0), self.assertLogs("billing"):
            self.sweep()
        outage.stop()

    def migrate_again(self):
        """Take the rows back to the first schema, which has no key or provider's ID, and upgrade them."""
        call_command("migrate", "billing", "0001", verbosity=0)
        call_command("migrate", verbosity=0)

    def check_paged(self, text):
        job = self.job().status()
        self.assertEqual(job.state, "Failed")
        self.assertTrue(job.outstanding)
        self.assertIn(text, job.error)

    def pass_retention(self):
        self.cluster.advance(PAST_RETENTION)
        self.assertRaises(fencepost.NotFound, self.job().status)

    def lose_jobs(self):
        """Stand in for a restore from a backup that is older than every job."""
        self.cluster = self.enterContext(fencepost.testing.Client(now=self.cluster.now + timedelta(minutes=1)))

    def check(self, statement, rows):
        self.assertEqual([each["kind"] for each in self.provider.payments()], statement)
        self.assertEqual([each.state for each in Payment.objects.order_by("pk")], rows)


class EitherProvider:
    def test_repeated_requests_pay_once_even_after_retention(self):
        for _ in range(2):
            self.request_refund()
            tasks.submit(Payment.objects.all())
            self.pass_retention()
        self.check(["charge", "refund"], ["paid", "paid"])

    def test_a_refund_needs_no_sweep_and_logs_no_warning(self):
        self.sweep()
        with self.assertNoLogs("fencepost", "WARNING"):
            self.request_refund()
        self.cluster.advance()
        self.check(["charge", "refund"], ["paid", "paid"])

    def test_a_rollback_leaves_no_refund(self):
        with transaction.atomic():
            self.request_refund()
            transaction.set_rollback(True)
        self.assertEqual(list(self.cluster.jobs()), [])
        self.sweep()
        self.check(["charge"], ["paid"])

    def test_the_sweep_makes_up_for_a_failed_submission(self):
        with patch.object(tasks, "submit", side_effect=OSError), self.assertLogs("django.db", "ERROR"):
            self.assertEqual(self.request_refund().status_code, 202)
        self.sweep()
        self.check(["charge", "refund"], ["paid", "paid"])

    def test_a_429_keeps_its_turn_until_retry_after(self):
        self.provider.retry_after_s = 90
        self.request_refund()
        self.sweep(Fault.BUSY)
        self.check([], [self.state_when_busy, "waiting"])
        self.cluster.advance("1m")
        self.check(["charge", "refund"], ["paid", "paid"])

    def test_outages_before_the_request_need_nobody(self):
        with patch.object(Payment, "save", side_effect=OperationalError):
            self.sweep()
        with patch("socket.create_connection", side_effect=ConnectionRefusedError):
            self.sweep()
        self.check([], [self.state_when_busy])
        self.sweep()
        self.check(["charge"], ["paid"])

    def test_a_declined_charge_is_not_retried_or_refunded(self):
        self.request_refund()
        self.sweep(Fault.DECLINED)
        self.check([], ["declined", "void"])
        self.assertEqual(list(not_charged(self.day)), [self.customer])
        self.assertEqual(list(self.cluster.jobs(outstanding=True)), [])

    def test_a_declined_refund_pages_until_it_is_reopened(self):
        self.reference = self.request_refund().json()["reference"]
        self.sweep(None, Fault.DECLINED)
        self.check_paged("still owed")
        self.assertFalse(payments.cancel(self.reference))
        self.rerun()
        self.check_paged("still owed")
        self.lose_jobs()
        self.sweep()
        self.check_paged("still owed")
        self.check(["charge"], ["paid", "rejected"])
        self.confirm_unpaid()
        self.check(["charge", "refund"], ["paid", "paid"])

    def test_a_declined_refund_blocks_nothing_and_can_be_resolved(self):
        self.reference = self.request_refund().json()["reference"]
        payments.add_charge(self.customer.pk, self.day + timedelta(days=1))
        self.sweep(None, Fault.DECLINED)
        self.check(["charge", "charge"], ["paid", "rejected", "paid"])
        self.resolve("done")
        self.sweep()
        self.check(["charge", "charge"], ["paid", "paid", "paid"])

    def test_a_second_confirmation_does_not_pay(self):
        self.sweep(Fault.ERROR)
        self.sweep(Fault.ERROR_AFTER_PAYING)
        self.confirm_unpaid()
        self.assertRaisesMessage(CommandError, "not the current key", self.confirm_unpaid)
        self.sweep()
        self.check(["charge"], ["sent"])

    def test_a_refund_looks_up_the_id_of_a_resolved_charge(self):
        self.request_refund()
        self.sweep(Fault.ERROR_AFTER_PAYING)
        self.check_paged("may have been paid")
        self.resolve("done")
        with patch("http.client.HTTPConnection.getresponse", side_effect=TimeoutError):
            self.sweep()
        self.check(["charge"], ["paid", "waiting"])
        self.sweep()
        self.check(["charge", "refund"], ["paid", "paid"])
        self.resolve("undo")
        self.assertRaisesMessage(CommandError, "already paid", self.confirm_unpaid)

    def test_a_refund_pages_unless_the_provider_lists_one_charge(self):
        self.sweep(Fault.ERROR)
        self.resolve("done")
        self.reference = self.request_refund().json()["reference"]
        self.sweep()
        self.check_paged("lists 0 payments")
        by_hand = [provider.send(self.charge) for _ in range(2)]
        self.rerun()
        self.check_paged("lists 2 payments")
        self.check(["charge", "charge"], ["paid", "waiting"])
        Payment.objects.filter(pk=self.charge.pk).update(provider_id=by_hand[1].provider_id)
        self.rerun()
        self.assertEqual(self.provider.payments()[-1]["charge"], by_hand[1].provider_id)

    @skipUnless(connection.vendor == "postgresql", "SQLite has no connection to drop")
    def test_a_dropped_connection_does_not_lose_the_answer(self):
        def drop_connection():
            other = connection.copy()
            with other.cursor() as cursor:
                cursor.execute("SELECT pg_terminate_backend(%s, 60000)", [connection.connection.info.backend_pid])
            other.close()

        with self.after_sending(drop_connection), self.assertLogs("billing"):
            self.sweep()
        self.check(["charge"], ["paid"])
        self.assertEqual(Payment.objects.get().provider_id, self.provider.payments()[0]["id"])
        self.assertEqual(len(self.cluster.get_run(self.job().status().run_id).attempts), 1)

    def test_a_cancelled_row_is_not_paid(self):
        tasks.sweep()
        self.assertTrue(payments.cancel(self.charge.reference))
        self.sweep()
        self.check([], ["cancelled"])

    def test_a_cancelled_job_is_reported_until_it_is_resolved(self):
        tasks.sweep()
        self.job().cancel()
        self.assertRaisesMessage(fencepost.PermanentError, "resolve or rerun", tasks.sweep)
        self.resolve("not_needed")
        self.sweep()
        self.check([], ["cancelled"])

    def test_a_row_that_a_database_restore_reopened_is_reported(self):
        self.sweep()
        self.charge.save()  # as it was before the payment
        self.assertRaisesMessage(fencepost.PermanentError, "correct the row", tasks.sweep)

    def test_a_payment_that_finishes_during_the_sweep_is_not_reported(self):
        submit = tasks.submit

        def submit_slowly(rows):
            self.cluster.advance()
            return submit(rows)

        tasks.sweep()
        with patch.object(tasks, "submit", submit_slowly):
            tasks.sweep()
        self.check(["charge"], ["paid"])

    def test_a_payment_by_hand_is_not_repeated_if_no_sweep_saw_the_decision(self):
        tasks.sweep()
        self.job().cancel()
        self.resolve("done")
        self.pass_retention()
        self.sweep()
        self.check([], ["waiting"])
        self.assertTrue(self.job().status().outstanding)
        self.resolve("done")
        self.sweep()
        self.check([], ["paid"])

    def test_a_row_that_is_older_than_retention_is_paid_once_confirmed(self):
        self.pass_retention()
        self.sweep()
        self.rerun()
        self.check([], ["waiting"])
        self.confirm_unpaid()
        self.assertRaisesMessage(CommandError, "Succeeded", self.confirm_unpaid)
        self.check(["charge"], ["paid"])


class CardTests(EitherProvider, BillingTestCase):
    def test_lost_messages_need_nobody(self):
        self.request_refund()
        self.sweep(Fault.LOST_REQUEST, Fault.LOST_REPLY)
        self.check(["charge", "refund"], ["paid", "paid"])

    def test_a_429_does_not_erase_an_earlier_doubt(self):
        self.provider.retry_after_s = 90
        self.sweep(Fault.LOST_REPLY, Fault.BUSY)
        self.assertFalse(payments.cancel(self.charge.reference))
        self.check(["charge"], ["sent"])

    def test_a_429_for_a_librarys_own_retry_does_not_allow_a_cancellation(self):
        send = provider.send
        self.provider.retry_after_s = 90
        with self.after_sending(lambda: send(self.charge, self.reference)):
            self.sweep(None, Fault.BUSY)
        self.assertFalse(payments.cancel(self.reference))
        self.sweep()
        self.check(["charge"], ["paid"])

    def test_errors_that_are_not_stored_need_nobody(self):
        self.sweep(Fault.LOST_REPLY, Fault.CONFLICT, Fault.UNAUTHORIZED)
        self.cluster.advance("5m")
        self.check(["charge"], ["paid"])

    def test_a_400_that_is_not_stored_does_not_erase_a_doubt(self):
        self.provider.retry_after_s = 90
        self.sweep(Fault.LOST_REPLY, Fault.BUSY)
        Payment.objects.update(cents=200)  # the request no longer matches its key
        self.cluster.advance("5m")
        self.check(["charge"], ["sent"])

    def test_a_stored_500_stays_in_doubt_through_reruns(self):
        self.sweep(Fault.ERROR_AFTER_PAYING)
        self.rerun()
        self.check_paged("HTTP 500")
        self.assertFalse(payments.cancel(self.reference))
        self.cluster.advance("2d")
        self.rerun()
        self.check(["charge"], ["sent"])

    def test_each_stored_error_names_the_key_to_confirm(self):
        self.sweep(Fault.ERROR, None, Fault.INVALID)
        for state in ("sent", "rejected"):
            self.check([], [state])
            self.confirm_unpaid(re.search(r"confirm_unpaid (\S+)`", self.job().status().error)[1])
        self.check(["charge"], ["paid"])

    def test_a_rejected_charge_keeps_its_refund_waiting(self):
        self.request_refund()
        self.sweep(Fault.INVALID)
        self.check_paged("HTTP 400")
        self.check([], ["rejected", "waiting"])
        self.confirm_unpaid()
        self.check(["charge", "refund"], ["paid", "paid"])

    def test_an_answer_that_was_not_recorded_is_replayed(self):
        self.pay_without_recording()
        self.check(["charge"], ["sent"])
        self.sweep()
        self.check(["charge"], ["paid"])

    def test_the_migration_keeps_the_key_and_restores_the_doubt(self):
        provider.send(self.charge, idempotency_key=self.reference)
        Payment.objects.update(sent_at=self.charge.opened_at)  # which is real time, and may be after `cluster.now`
        payments.add_refund(self.charge)
        self.migrate_again()
        self.check(["charge"], ["sent", "waiting"])
        self.sweep()
        self.check(["charge", "refund"], ["paid", "paid"])

    def test_the_migration_reports_a_declined_refund(self):
        self.reference = self.request_refund().json()["reference"]
        Payment.objects.filter(reference=self.reference).update(state=State.DECLINED)
        self.sweep()
        self.migrate_again()
        self.assertRaisesMessage(fencepost.PermanentError, "--succeeded", tasks.sweep)
        self.cluster.rerun(self.job().status().run_id, succeeded=True)
        self.sweep()
        self.check_paged("still owed")
        self.confirm_unpaid()
        self.check(["charge", "refund"], ["paid", "paid"])

    def test_a_job_that_was_cancelled_after_sending_is_reported_as_doubtful(self):
        self.provider.retry_after_s = 90
        self.sweep(Fault.LOST_REPLY, Fault.BUSY)
        self.job().cancel()
        self.assertRaisesMessage(fencepost.PermanentError, "may have paid", tasks.sweep)
        self.check(["charge"], ["sent"])

    def test_a_new_job_uses_the_same_key(self):
        self.provider.retry_after_s = 90
        self.sweep(Fault.LOST_REPLY, Fault.BUSY)
        self.lose_jobs()
        self.sweep()
        self.check(["charge"], ["paid"])

    def test_an_expired_key_is_not_sent(self):
        self.provider.retry_after_s = 24 * 3600
        self.sweep(Fault.LOST_REQUEST, Fault.BUSY)
        self.cluster.advance("2d")
        self.check([], ["sent"])
        self.confirm_unpaid()
        self.check(["charge"], ["paid"])


class BankTests(EitherProvider, BillingTestCase):
    method = Method.BANK
    state_when_busy = "waiting"

    def test_a_finding_from_before_a_rerun_is_refused(self):
        self.sweep(Fault.LOST_REQUEST, Fault.LOST_REPLY)
        self.rerun()
        self.assertRaisesMessage(CommandError, "not the current key", self.confirm_unpaid)
        self.assertIn(Payment.objects.get().key, self.job().status().error)
        self.check(["charge"], ["sent"])

    def test_done_reaches_the_row_and_outlasts_retention(self):
        self.request_refund()
        self.sweep(Fault.LOST_REPLY)
        self.check(["charge"], ["sent", "waiting"])
        self.resolve("done")
        self.sweep()
        self.pass_retention()
        self.sweep()
        self.check(["charge", "refund"], ["paid", "paid"])

    def test_not_needed_reaches_the_row_and_outlasts_retention(self):
        self.sweep(Fault.LOST_REQUEST)
        self.resolve("not_needed")
        self.sweep()
        self.pass_retention()
        self.sweep()
        self.check([], ["cancelled"])

    def test_a_rerun_pays_however_late_it_is(self):
        self.sweep(Fault.LOST_REQUEST)
        self.cluster.advance(PAST_RETENTION)
        self.sweep(Fault.BUSY)
        self.check([], ["sent"])
        self.rerun()
        self.check(["charge"], ["paid"])

    def test_a_bulk_rerun_leaves_a_doubtful_payment(self):
        self.sweep(Fault.LOST_REPLY)
        self.cluster.rerun_many(namespace=tasks.NAMESPACE, outstanding=True)
        self.sweep()
        self.check(["charge"], ["sent"])

    def test_a_database_error_after_the_payment_is_not_retried(self):
        self.pay_without_recording()
        self.sweep()
        self.check_paged("was paid as pay_1")
        self.check(["charge"], ["sent"])

    def test_recording_a_429_again_does_not_undo_a_cancellation(self):
        save = Payment.save

        def cancel_and_drop_connection():
            self.assertTrue(payments.cancel(self.reference))
            outage.stop()
            raise OperationalError

        def save_and_lose_reply(row):
            save(row)
            if row.state == State.WAITING:
                transaction.on_commit(cancel_and_drop_connection)

        outage = patch.object(Payment, "save", save_and_lose_reply)
        outage.start()
        with self.assertLogs("billing"):
            self.sweep(Fault.BUSY)
        self.check([], ["cancelled"])

    def test_a_slow_confirmation_does_not_overrule_a_rerun(self):
        reopen = payments.reopen

        def reopen_slowly(*args):
            self.rerun()
            reopen(*args)

        self.sweep(Fault.LOST_REQUEST, Fault.LOST_REPLY)
        with patch.object(payments, "reopen", reopen_slowly):
            self.assertRaisesMessage(CommandError, "has just changed", self.confirm_unpaid)
        self.check(["charge"], ["sent"])

    def test_a_new_job_does_not_repeat_a_doubtful_payment(self):
        self.sweep(Fault.LOST_REPLY)
        self.lose_jobs()
        self.sweep()
        self.check(["charge"], ["sent"])
        self.assertTrue(self.job().status().outstanding)

    def test_a_wrong_decision_can_be_corrected(self):
        self.sweep(Fault.LOST_REQUEST)
        self.resolve("done")
        self.sweep()
        self.assertRaisesMessage(CommandError, "--undo", self.confirm_unpaid)
        self.resolve("undo")
        self.rerun()
        self.assertIn("was closed as paid", self.job().status().error)
        self.confirm_unpaid()
        self.check(["charge"], ["paid"])

    def test_a_dropped_charge_is_not_paid_without_its_refund(self):
        self.request_refund()
        self.sweep(Fault.LOST_REQUEST)
        self.resolve("not_needed")
        self.sweep()
        self.resolve("undo")
        self.assertRaisesMessage(CommandError, "refund", self.confirm_unpaid)
        self.check([], ["cancelled", "void"])

    def test_a_withdrawn_refund_does_not_block_its_charge(self):
        payments.cancel(self.request_refund().json()["reference"])
        self.sweep(Fault.LOST_REQUEST)
        self.confirm_unpaid()
        self.check(["charge"], ["paid", "cancelled"])

    def test_a_slow_sweep_does_not_overrule_a_rerun(self):
        self.sweep(Fault.LOST_REQUEST, Fault.LOST_REPLY)
        seen = Payment.objects.get()
        self.rerun()
        payments.record_decision(seen, State.CANCELLED, "an earlier decision")
        self.check(["charge"], ["sent"])


class ApplicationTests(BillingTestCase):
    def test_each_night_charges_once(self):
        self.cluster.load_schedules()
        self.cluster.pause("billing/sweep")
        self.cluster.trigger("billing/nightly")
        self.cluster.advance(self.cluster.now.replace(hour=3) + timedelta(days=1) - self.cluster.now)
        with self.assertRaises(fencepost.Refused):
            self.cluster.trigger("billing/nightly")
        latest = next(iter(self.cluster.runs(schedule="billing/nightly")))
        self.cluster.wait(self.cluster.rerun(latest.run_id, succeeded=True).run_id)
        self.sweep()
        self.check(["charge", "charge"], ["paid", "paid"])

    def test_a_database_outage_fails_the_sweep_while_payments_wait(self):
        self.cluster.load_schedules()
        tasks.sweep()
        with patch.object(connection, "cursor", side_effect=OperationalError):
            run_id = self.cluster.trigger("billing/sweep").run_id
            self.cluster.advance("5m")
        self.assertEqual(self.cluster.get_run(run_id).state, "Failed")
        self.assertEqual(self.job().status().state, "Pending")

    def test_a_report_is_polled_and_names_a_customer_without_a_row(self):
        self.sweep()
        missed = Customer.objects.create(method=self.method, subscribed_on=self.day)
        url = self.client.post(f"/days/{self.day}/reports").json()["poll"]
        self.assertEqual(self.client.get(url).json()["state"], "waiting")
        self.cluster.advance()
        self.assertEqual(self.client.get(url).json()["result"], {"cents": {"charge": 100}, "not_charged": [missed.pk]})

    def test_polling_ends_if_a_report_fails(self):
        url = self.client.post(f"/days/{self.day}/reports").json()["poll"]
        with patch.object(tasks, "not_charged", side_effect=RuntimeError):
            self.cluster.advance("1m")
        self.sweep()
        self.assertEqual(self.client.get(url).json()["state"], "failed")

    def test_a_refused_row_fails_the_sweep_without_blocking_others(self):
        refund = payments.add_refund(self.charge)
        self.cluster.submit(fencepost.call(tasks.sweep), namespace=tasks.NAMESPACE, id=refund.reference, delay="1d")
        self.assertRaisesMessage(fencepost.PermanentError, refund.reference, tasks.sweep)
        self.cluster.advance()
        self.check(["charge"], ["paid", "waiting"])

    def test_confirm_unpaid_names_a_mistyped_key(self):
        self.assertRaisesMessage(CommandError, "no payment has the key customer-0", self.confirm_unpaid, "customer-0")

    def test_a_refund_needs_the_token(self):
        self.client = Client()
        self.assertEqual(self.request_refund().status_code, 403)
        self.check([], ["waiting"])
