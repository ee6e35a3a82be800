"""All steps. Each module adds its own to `STEPS` as it is imported."""

from tests.faults.together.step import STEPS
from tests.faults.together.steps import (
    backups,
    copies,
    nodes,
    planned_work,
    regions,
    security,
    settings,
    statements,
    tools,
    views,
)

__all__ = [
    "STEPS",
    "backups",
    "copies",
    "nodes",
    "planned_work",
    "regions",
    "security",
    "settings",
    "statements",
    "tools",
    "views",
]
