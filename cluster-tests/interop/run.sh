#!/bin/sh
# Runs the interoperability cases: run.sh [BINARY] [CASE...]. See README.md or --help.
exec python3 -B "$(dirname "$0")/lib/runner.py" "$@"
