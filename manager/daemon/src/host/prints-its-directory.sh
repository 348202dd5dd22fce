#!/bin/sh
# Stands in for `postgres --version` in tests. The name of the directory with the link to it is its version.
echo "postgres (PostgreSQL) $(basename "$(dirname "$0")")"
