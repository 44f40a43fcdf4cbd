"""The list of scenarios, and the phase in which each runs."""

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum


class Phase(Enum):
    """Phases run in this order."""

    # Alone, because it measures a time.
    FIRST = 1
    # At the same time as others. The longest come first.
    SHARED = 2
    # Alone, because it changes the machines.
    ALONE = 3
    # A machine does not return from it.
    LAST = 4


@dataclass
class Scenario:
    run: Callable
    phase: Phase


SCENARIOS = {}


def scenario(phase=Phase.SHARED):
    def register(function):
        SCENARIOS[function.__name__.replace("_", "-")] = Scenario(function, phase)
        return function

    return register
