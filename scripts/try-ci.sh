#!/usr/bin/env bash
# Runs the steps of the GitHub action, the GitLab template and ci/drill.sh, each in a clean Debian 12 container without Postgres.
# shellcheck disable=SC2016 # Commands in single quotes are for the container's shell.
set -euo pipefail
binary=$("$(dirname "$0")/binary.sh")
cd "$(dirname "$0")/.."
source scripts/checks.bash
name=pgstead-try-ci

inside() { docker exec --user "$user" --workdir /srv/job/project "$name" "$@"; }
remove_runner() { docker rm --force "$name" >/dev/null 2>&1 || true; }
contains() { inside grep -q "$2" "$1" || fail "$1 lacks '$2'"; }

# new_runner USER DOCKER_OPTION...: only that user can enter the job's directory, as on GitHub's machines.
new_runner() {
    user=$1
    remove_runner
    docker run --detach --init --name "$name" --network none --add-host runner:127.0.0.1 --hostname runner "${@:2}" \
        --env CI=true --env ARTIFACTS=/tmp/artifacts "$image" sleep infinity >/dev/null
    tar -c --transform 's|^|job/pgstead/|' ci scripts | docker cp - "$name:/srv"
    docker cp "$binary" "$name:/srv/job/binary"
    docker exec "$name" sh -ec 'useradd --create-home runner; echo "runner ALL=(ALL) NOPASSWD: ALL" >/etc/sudoers.d/runner
        mkdir /srv/job/project; chown -R "$1" /srv/job; chmod 700 /srv/job' - "$user"
}

# job STATUS github|gitlab INPUT=VALUE...: runs the template's steps, and checks the exit status and the artifacts.
job() {
    local steps status=0 file
    steps=$(scripts/ci-steps.py "${@:2}")
    inside rm -rf /tmp/artifacts /tmp/summary
    inside bash -c "$steps" 2>>"$log" || status=$?
    same "the job's exit status" "$1" "$status"
    [ "$status" -le 1 ] || return 0
    for file in drill.json junit.xml summary.md report.html; do contains "/tmp/artifacts/$file" host-lost; done
}

log=target/try-ci.log
mkdir -p target
: >"$log"
image=$(scripts/host-image.sh)
trap '[ $? -eq 0 ] || tail -n 30 "$log" >&2; remove_runner' EXIT

step "GitHub: a user with sudo, a cached build, and an application as the load"
new_runner runner --env GITHUB_ACTION_PATH=/srv/job/pgstead/ci/github --env GITHUB_STEP_SUMMARY=/tmp/summary --env GITHUB_OUTPUT=/tmp/output
inside sh -c 'install -D ../binary "/tmp/pgstead-cache/$(../pgstead/ci/build-id.sh)/pgstead"'
job 0 github options='--short --repeat' expect=write_gap=30s setup='psql -qc "CREATE TABLE orders (id int)"' \
    command='id -un >user; for try in 1 2 3 4 5; do psql -qc "INSERT INTO orders VALUES ($try)" && exit; sleep 1; done; exit 1'
contains /tmp/summary host-lost
contains /tmp/output '^id=[0-9a-f]'
contains user '^runner$'

step "GitHub: a failing application fails the job, and the reports are still published"
job 1 github binary=../binary options='--short --repeat' command='sleep 1; false' report='other report'
contains /tmp/summary host-lost

step "GitHub: bad input is not evaluated, and publishes no earlier verdict"
job 2 github binary=../binary drills='$(touch evaluated)'
inside test ! -e evaluated
contains /tmp/summary 'did not run'

step "GitLab: root in a container without privileges"
new_runner root
inside sh -ec 'cd ../pgstead; git init -q; git add .; git -c user.name=try -c user.email=try@localhost commit -qm try'
job 0 gitlab PGSTEAD_SOURCE=file:///srv/job/pgstead PGSTEAD_BIN=../binary PGSTEAD_DRILLS='host-lost host-cut-off' \
    PGSTEAD_OPTIONS='--short --skip-unsupported' PGSTEAD_EXPECT=write_gap=30s
contains /tmp/artifacts/test-report.xml '<skipped'
baseline=$(inside cat drill-report/drill.json)

step "the plain script: an ordinary user, with GitLab's report as the baseline"
new_runner runner --env PGSTEAD_BIN=../binary --env PGSTEAD_BASELINE=/tmp/baseline.json
docker exec --interactive "$name" tee /tmp/baseline.json <<<"$baseline" >/dev/null
status=0 compared=0
inside ../pgstead/ci/drill.sh host-lost --short --expect write_gap=30s 2>>"$log" || status=$?
contains drill-report/comparison.txt host-lost
# A busy machine can cause a true regression, so the script only has to agree with the comparison.
inside ../binary drill compare /tmp/baseline.json drill-report >/dev/null || compared=$?
same "the script's exit status" "$compared" "$status"
step "passed"
