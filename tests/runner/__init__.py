"""The program behind tests/run.

In reading order: `jobs` (a command with its log), `report` (what is printed), `machine` (set-up), `checks` (formatting
and linters), `suites` (what cargo has built, and what `--all` adds), `__main__` (the order of it all).
"""
