"""Which topic a seed has. The choice depends on the seed alone, so that a seed repeats its table in any run."""

from __future__ import annotations

from typing import Any

import conditions
from crossed import Crossed
from enumerated import Enumerated
from groups import Groups
from indexes import Indexes
from json_forms import Json
from six import Six
from terms import Terms
from topic import Topic
from user_types import UserTypes
from vectors import Vectors
from written import Written


class Conditions(Topic):
    def statement(self) -> Any:
        return self.table.statement(conditions.statement)


class Protocol3(Topic):
    protocol = 3


class Protocol5(Terms):
    protocol = 5


TOPICS: dict[str, type[Topic]] = {
    "plain": Topic,
    "conditions": Conditions,
    "indexes": Indexes,
    "json": Json,
    "groups": Groups,
    "types": UserTypes,
    "vectors": Vectors,
    "protocol3": Protocol3,
    "protocol5": Protocol5,
    "terms": Terms,
    "crossed": Crossed,
    "six": Six,
}
# Topics that have fixed forms and no seeds.
FIXED: dict[str, type[Topic]] = {"enumerated": Enumerated, "written": Written}
EVEN_SEEDS = "conditions", "plain", "conditions", "terms", "crossed", "terms", "conditions", "protocol5"
ODD_SEEDS = "indexes", "json", "groups", "indexes", "types", "vectors", "indexes", "protocol3"


def topic_of(seed: int, chosen: list[str]) -> str:
    """Cassandra 6 is an oracle for its additions alone, so these have all seeds of their run."""
    if "six" in chosen:
        return "six"
    names = ODD_SEEDS if seed % 2 else EVEN_SEEDS
    return names[seed // 2 % len(names)]
