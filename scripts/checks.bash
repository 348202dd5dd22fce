# Messages, comparisons and waiting, for the scripts that try the image, the package and the CI templates.

step() { printf '== %3d s  %s\n' "$SECONDS" "$*"; }

fail() {
    echo "$0: $*" >&2
    exit 1
}

# same WHAT EXPECTED SEEN
same() { [ "$2" = "$3" ] || fail "$1: expected '$2', saw '$3'"; }

# wait_for SECONDS WHAT COMMAND...: repeats the command until it succeeds. Shows its last output if it never does.
wait_for() {
    local deadline=$((SECONDS + $1)) seen
    until seen=$("${@:3}" 2>&1); do
        [ "$SECONDS" -lt "$deadline" ] || fail "waited $1 s in vain for $2; last seen: $seen"
        sleep 0.5
    done
}

# Options for drills. These scripts check that things work, also on a busy machine. `make drill` checks how fast.
# shellcheck disable=SC2034
patient=(--short --expect write_gap=30s --expect recovery=3m --budget 5m)
