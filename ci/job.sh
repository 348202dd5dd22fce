#!/usr/bin/env bash
# Turns the variables of the GitHub action and the GitLab template into arguments for drill.sh. It evaluates none of them.
set -euo pipefail
# Lists are split at white space, and a * in them stays a *.
set -o noglob

arguments=()
for word in ${PGSTEAD_DRILLS-} ${PGSTEAD_OPTIONS-}; do arguments+=("$word"); done
for word in ${PGSTEAD_EXPECT-}; do arguments+=("--expect=$word"); done
[ -z "${PGSTEAD_SETUP-}" ] || arguments+=("--setup=$PGSTEAD_SETUP")
[ -z "${PGSTEAD_COMMAND-}" ] || arguments+=("--command=$PGSTEAD_COMMAND")
exec "$(dirname "$0")/drill.sh" "${arguments[@]}"
