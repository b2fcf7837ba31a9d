"""The program behind tests/run.

In reading order:

- `jobs`: runs a command with a log and a timeout
- `budget`: the concurrency limit that all jobs share
- `suites`: reads tests/suites.toml
- `batches`: runs the tests of a test executable, and times each test
- `report`: prints the results
- `history`: remembers results for `--failed`
- `machine`: installs tools
- `cargo`, `release`: build the suites and the previous release
- `checks`: formatters, linters and other checks outside the suites
- `options`, `selection`: the command line, and the tests that it selects
- `run`, `__main__`: the stages of a run

cargo-nextest is not used: compiling it takes about as long as the default tier, and its process per test would start a
node for each of the several hundred tests that now share one.
"""
