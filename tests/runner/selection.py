"""Decides which tests and checks the command line asks for."""

import argparse
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from .checks import Check
from .suites import TIERS, Group, is_unit_suite


@dataclass(frozen=True)
class Selection:
    options: argparse.Namespace
    # See `History.pending`.
    pending: Mapping[str, str]

    @property
    def depends_on_test_names(self) -> bool:
        """If so, the required tools are known only after the build."""
        return bool(self.options.filters or self.options.failed)

    def groups(self, suite: Sequence[Group]) -> list[Group]:
        options, rest = self.options, suite[-1]
        if options.failed:
            return list(suite) if rest.suite in self.pending.values() else []
        if options.part:
            return [group for group in suite if group.effective_part in options.part]
        if not options.is_selection:
            return [group for group in suite if group.is_in(options.tier)]
        is_named = rest.suite in options.test or (options.lib and is_unit_suite(rest.suite))
        if not is_named and (options.test or options.lib):
            return []
        if options.variant:
            return [group for group in suite if group.variant == options.variant]
        if options.all:
            return list(suite)
        if rest.tier == "all" and not is_named:
            return []
        tier = "all" if options.filters or rest.tier == "all" else "full"
        return [group for group in suite if not group.variant and group.is_in(tier)]

    def has_test(self, group: Group, name: str) -> bool:
        def matches(filters: Sequence[str]) -> bool:
            return name in filters if self.options.exact else any(it in name for it in filters)

        if self.options.failed and group.test_id(name) not in self.pending:
            return False
        return (not self.options.filters or matches(self.options.filters)) and not matches(self.options.skip)

    def has_check(self, check: Check) -> bool:
        if self.options.failed:
            return check.job.name in self.pending
        if self.options.part:
            return check.part in self.options.part
        return not self.options.is_selection and TIERS.index(check.tier) <= TIERS.index(self.options.tier)
