#!/bin/bash
# Stands in for `postgres --version` in tests. The name of the directory with the link to it is its version.
set -euo pipefail
echo "postgres (PostgreSQL) $(basename "$(dirname "$0")")"
