"""The table of work and limits."""

from typing import get_args

import pytest

from fencepost.runner.target_fields import FIELD_ROLES, work_of
from fencepost.worker.protocol import PodTarget, Target


@pytest.mark.parametrize("target_type", get_args(Target))
def test_each_field_of_each_kind_of_target_is_classified(target_type):
    assert FIELD_ROLES[target_type.__struct_config__.tag].keys() == set(target_type.__struct_fields__)


def test_the_limits_inside_a_pod_spec_are_not_work():
    def pod(image="pay", **limits):
        container = {"name": "job", "image": image, **limits}
        return PodTarget(spec={"containers": [container], "initContainers": [container], **limits})

    assert work_of(pod()) == work_of(pod(resources={"limits": {"memory": "1Gi"}}))
    assert work_of(pod()) == work_of(PodTarget(spec={**pod().spec, "activeDeadlineSeconds": 60}))
    assert work_of(pod()) != work_of(pod("refund"))


@pytest.mark.parametrize("containers", [None, "job", [None, 1], {"resources": 1}])
def test_a_malformed_pod_spec_is_compared_whole(containers):
    assert work_of(PodTarget(spec={"containers": containers})) != work_of(PodTarget(spec={}))
