"""Reads tests/suites.toml, which assigns each test a tier, its tools and its share of the budget."""

import tomllib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase

from .jobs import ROOT

SETTINGS = ROOT / "tests/suites.toml"
# Each tier includes the earlier ones.
TIERS = ("default", "full", "all")
# Every test and check is in exactly one part. The first parts make up --full, and --all adds the others.
PARTS_OF_FULL = ("checks", "clippy", "unit", "cluster", "suites")
PARTS_OF_ALL = (
    "faults",
    "strict",
    "upgrades",
    "integrations",
    "deployment",
    "platforms",
    "instructions",
    "tools",
    "slow",
)


class SettingsError(Exception):
    """tests/suites.toml does not agree with the tests."""


@dataclass(frozen=True, eq=False)
class Group:
    """Tests of one suite that share their settings. tests/suites.toml describes the fields."""

    suite: str
    match: Sequence[str] = ()
    variant: str = ""
    tier: str = "full"
    part: str = "slow"
    early: bool = False
    needs: Sequence[str] = ()
    weight: int = 1
    alone: bool = False
    batch: int = 1
    timeout_s: float = 600
    niceness: int = 0
    environment: Mapping[str, str] = field(default_factory=dict)

    @property
    def label(self) -> str:
        return f"{self.suite} ({self.variant})" if self.variant else self.suite

    @property
    def effective_part(self) -> str:
        """`part` applies only to the tier "all". The other tests are divided by what they must build."""
        if self.tier == "all":
            return self.part
        if self.early:
            return "checks"
        if is_unit_suite(self.suite):
            return "unit"
        return "cluster" if self.suite == "cluster" else "suites"

    def test_id(self, name: str) -> str:
        return f"{self.label} {name}"

    def is_in(self, tier: str) -> bool:
        return TIERS.index(self.tier) <= TIERS.index(tier)


def is_unit_suite(name: str) -> bool:
    return name.endswith(("-lib", "-bin"))


def parse(text: str, suites: Sequence[str]) -> dict[str, list[Group]]:
    """Returns the groups of each suite. The last group has no patterns, and gets the remaining tests."""
    tables = tomllib.loads(text)
    if unknown := tables.keys() - set(suites):
        raise SettingsError(f"unknown suite: {', '.join(sorted(unknown))}")
    parsed = {}
    for suite in dict.fromkeys([*tables, *suites]):
        table = tables.get(suite, {})
        overrides = table.pop("tests", [])
        try:
            rest = Group(suite, **table)
            groups = [replace(rest, **it | {"needs": [*rest.needs, *it.get("needs", [])]}) for it in overrides]
        except TypeError as error:
            raise SettingsError(f"{suite}: {error}") from error
        parsed[suite] = [*groups, rest]
        if any(group.tier not in TIERS for group in parsed[suite]):
            raise SettingsError(f"{suite}: the tier must be one of {', '.join(TIERS)}")
        if any(group.part not in PARTS_OF_ALL for group in parsed[suite]):
            raise SettingsError(f"{suite}: the part must be one of {', '.join(PARTS_OF_ALL)}")
    return parsed


def assign(groups: Sequence[Group], names: Sequence[str]) -> Iterator[tuple[Group, list[str]]]:
    """Puts each test in the first group that matches, and also in every matching variant."""
    unassigned = set(names)
    for group in groups:
        candidates = set(names) if group.variant else unassigned
        members = set() if group.match else set(candidates)
        for pattern in group.match:
            # A stale pattern would silently move a renamed test to another tier.
            if not (matching := {name for name in candidates if fnmatchcase(name, pattern)}):
                raise SettingsError(f"{group.label}: no test matches {pattern}")
            members |= matching
        if not group.variant:
            unassigned -= members
        yield group, sorted(members)
