"""Runs a revert plan on real workers and ledgers. A revert replaces the voters' tables and keeps the generation."""

import asyncio
from dataclasses import replace
from datetime import datetime
from itertools import count

from fencepost.runner.admission.service import Admission
from tests.explore.simulate.jobs.deployment import Deployment
from tests.explore.simulate.loop import LIFETIME
from tests.explore.simulate.operations.cluster import Cluster
from tests.explore.simulate.operations.scenario import NAMESPACE
from tests.explore.simulate.reverts.oracle import Oracle
from tests.support.fake_node import FakeLog
from tests.support.runner import URLS

SETTLE_S = 30


class Listener:
    """Applies the workers' pool restrictions."""

    def __init__(self, cluster, admission):
        self._cluster, self._admission = cluster, admission

    def __getattr__(self, method):
        async def handle(principal, message):
            if principal.name in self._cluster.restricted:
                principal = replace(principal, pools=frozenset({"default"}))
            return await getattr(self._admission, method)(principal, message)

        return handle


class RevertibleCluster(Cluster):
    voters, restricted, key = "signing", frozenset(), b"1"

    def _create_admission(self, **parts):
        return Listener(self, Admission(**parts, urls=URLS, keys=lambda: [self.key]))

    def revert(self, image):
        self.stop()
        self.log = FakeLog()
        self.log.db.deserialize(image)
        if self.voters == "new key":
            self.key += b"1"


class RevertScenario(Deployment):
    cluster_type = RevertibleCluster

    def _create_oracle(self):
        return Oracle(self.cluster.now_s, self.report)

    def _calm_slots(self):
        return 0 if self.oracle.is_reverted else super()._calm_slots()

    async def _set_up(self):
        self._tokens, self._snapshot, self._backup = count(1), None, None

    async def _act(self, kind, *args):
        await self._check_alarms()
        await super()._act(kind, *args)

    async def _check_alarms(self):
        """Pass the alarms of the cluster and of this generation's ledgers to the oracle, and return the status."""
        _, status = await self.cluster.get("/v1/status")
        stopped = {each["worker"] for each in status["rollback_reports"] or ()}
        for name, host in self.hosts.items():
            if host.ledger.witnessed.proof and host.ledger.lineage.generation == status["generation"]:
                stopped.add(name)
        halted_s = status["rollback"] and datetime.fromisoformat(status["rollback"]["detected"]).timestamp()
        may_halt = self.cluster.voters == "signing" or self.hosts.keys() - self.cluster.restricted
        self.oracle.check_alarms(halted_s, stopped, may_halt)
        return status

    async def _finish(self):
        """Require the recovered cluster to work, with no worker left stopped."""
        await asyncio.sleep(SETTLE_S)
        token = await self.do_submit(0)
        await asyncio.sleep(SETTLE_S)
        await self._check_alarms()
        if not self.oracle.is_reverted and token not in dict(self.oracle.launches()):
            self.report("rollback: no job runs after the recovery")

    def launched(self, execution):
        self.note(f"launch {execution.token}.{execution.attempt} on {LIFETIME.get().name}")
        self.oracle.launched(execution.token, LIFETIME.get().name)

    def ended(self, execution):
        pass

    def do_cluster(self, voters, restricted):
        names = [f"w{n}" for n in range(len(restricted))]
        self.cluster.voters = voters
        self.cluster.restricted = {name for name, is_restricted in zip(names, restricted, strict=True) if is_restricted}
        for name in names:
            self._add_worker(name, 2)

    async def do_submit(self, delay_s):
        token = next(self._tokens)
        call = {"task": "async", "args": {"token": token, "script": ["quick"]}}
        await self._post("jobs", {"namespace": NAMESPACE, "id": str(token), "delay_ms": delay_s * 1000, "call": call})
        return token

    async def do_rerun(self, share):
        if launches := self.oracle.launches():
            token, _ = launches[int(share * len(launches))]
            _, job = await self.cluster.get("/v1/job", namespace=NAMESPACE, id=str(token))
            if job.get("run_id") and (await self._post("rerun", {"run_id": job["run_id"], "succeeded": True}))[0]:
                self.oracle.reran(token)

    def do_restart(self, worker):
        self.hosts[f"w{worker}"].kill()

    def do_snapshot(self):
        self._snapshot = self.cluster.log.db.serialize()
        self.oracle.took_snapshot()

    async def do_revert(self, late_worker):
        """Revert the voters. `late_worker` is restarting, so the other worker reaches them first."""
        if self._snapshot is not None:
            if late_worker is not None:
                self.do_restart(late_worker)
            self.cluster.revert(self._snapshot)
            self.oracle.reverted()
            await self.cluster.start()

    async def do_check(self):
        status = await self._check_alarms()
        self.oracle.check_detection(
            status["rollback"] is not None,
            {each["worker"] for each in status["rollback_reports"]},
            is_signed=self.cluster.voters == "signing",
            unrestricted=self.hosts.keys() - self.cluster.restricted,
        )

    def do_backup(self):
        self._backup = None if self.oracle.is_reverted else self.cluster.log.db.serialize()

    async def do_restore(self):
        if self._backup is not None:
            await self._restore(self._backup)

    async def do_recover(self):
        """Back up the reverted voters, and restore that."""
        await self._restore(self.cluster.log.db.serialize())

    async def _restore(self, image):
        self.cluster.restore(image)
        self._snapshot = self._backup = None
        self.oracle.restored()
        await self.cluster.start()
