"""Runs the rotation on a small crate, with the real runner and real commands."""

import contextlib
import io
import math
import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(CHECKOUT / "scripts/rotation"))

from checkout import find_changes, name_commit  # noqa: E402
from choice import near, next_batch, oldest_first  # noqa: E402
from history import Entry, History, lock  # noqa: E402
from main import parse_minutes  # noqa: E402
from parts import Part, list_tests  # noqa: E402
from run import Run  # noqa: E402

CRATE = {
    "Cargo.toml": '[package]\nname = "small"\nedition = "2024"\n[workspace]\n',
    "src/lib.rs": """
        #[test] fn sound() {}
        #[test] fn sound_too() {}
        #[test] fn broken() { assert!(std::path::Path::new("repaired").exists()) }
    """,
    ".config/nextest.toml": '[profile.default]\njunit.path = "junit.xml"\n[profile.wide]\n[profile.microvm]\n',
    "scripts/setup.sh": "#!/bin/sh\n",
    "scripts/test.sh": f"""#!/bin/sh
        export PATH="{CHECKOUT}/target/runner/bin:$PATH"
        unset CARGO_TARGET_DIR RUSTC_WORKSPACE_WRAPPER
        [ "$1" != --list ] || exec cargo nextest list --cargo-quiet --profile "$2" --message-format json
        cargo nextest run --no-fail-fast --profile "$1" --filterset "$2" 2>&1 && [ ! -e left-behind ]
    """,
}


def wide(name, seconds=60):
    return Part(f"pgstead-cluster-tests::nodes {name}", seconds, tier="wide")


class InFolder(unittest.TestCase):
    def setUp(self):
        self.enterContext(contextlib.chdir(self.enterContext(tempfile.TemporaryDirectory())))
        self.enterContext(contextlib.redirect_stdout(io.StringIO()))

    def history(self):
        return History(Path("history.json"))

    def choose(self, parts, budget_s, commit="one", seed=1, changed=()):
        run = Run(self.history(), commit, seed)
        run.choose(parts, list(changed), budget_s)
        return run


class Choice(InFolder):
    def test_what_never_passed_is_drawn_by_the_seed_and_comes_before_the_oldest(self):
        parts, history = [wide(f"a::{number}") for number in range(20)], self.history()
        history.entries = {parts[0].name: Entry(200, "new"), parts[1].name: Entry(100, "old")}
        first, again, other = (oldest_first(parts, history, seed) for seed in (1, 1, 2))
        self.assertEqual(first, again)
        self.assertNotEqual(first, other)
        self.assertEqual([first[-2:], other[-2:]], [[parts[1], parts[0]]] * 2)

    def test_the_tests_of_a_changed_file_come_before_those_of_its_folder(self):
        parts = [wide("backups::buckets::a"), wide("forks::b"), wide("backups::restores::c")]
        self.assertEqual(near(parts, ["manager/daemon/src/backups/restore.rs"]), [parts[2], parts[0]])
        self.assertEqual(near(parts, ["tests/cluster/tests/nodes/forks.rs"]), [parts[1]])
        self.assertEqual(near(parts, ["README.md"]), [])

    def test_a_batch_has_one_tier_and_fits_the_time_that_is_left(self):
        queue = [Part("package", 900, command="true"), wide("a::0"), Part("b c::d", 1, tier="postgres")]
        queue += [wide(f"a::{number}") for number in range(1, 9)]
        self.assertEqual(next_batch(queue, self.history(), 1000), queue[:1])
        self.assertEqual(next_batch(queue, self.history(), 100), [wide("a::0"), wide("a::1"), wide("a::2")])
        self.assertEqual(next_batch(queue, self.history(), 0), [])


class Commands(InFolder):
    def test_a_failure_is_repeated_with_its_seed_and_without_a_budget_until_it_passes(self):
        drill = Part("drill", 10, command='echo "$SEED" >>seeds; test -e repaired')
        self.assertEqual(self.choose([drill], 60, seed=7).failed, ["drill"])
        self.assertEqual(self.choose([drill], 0, seed=8).failed, ["drill"])
        Path("repaired").touch()
        self.assertEqual(self.choose([drill], 0, seed=9).failed, [])
        self.assertEqual(self.choose([drill], 0, seed=10).done, set())
        self.choose([drill], 60, seed=11)
        self.assertEqual(Path("seeds").read_text().split(), ["7", "7", "7", "11"])

    def test_changes_get_half_of_the_budget_and_the_long_parts_none(self):
        def part(name, seconds, **more):
            return Part(name, seconds, command=f"echo {name} >>ran", about=name, **more)

        self.choose([part("large", 70)], 100)
        parts = [part("new", 1), part("large", 70), part("small", 40), part("long", 1, is_in_ci=False)]
        self.choose(parts, 100, changed=["large.rs", "small.rs", "long.rs"])
        self.assertEqual(Path("ran").read_text().split(), ["large", "small", "new", "large"])

    def test_an_interrupted_run_keeps_what_has_passed(self):
        class Interrupted(Run):
            def run_command(self, part):
                if part.name == "second":
                    raise KeyboardInterrupt
                super().run_command(part)

        parts = [Part(name, 1, command="true") for name in ("first", "second")]
        with self.assertRaises(KeyboardInterrupt):
            Interrupted(self.history(), "one", 1).work_through(parts, "all")
        history = self.history()
        self.assertEqual([history.has_passed_on(part, "one") for part in parts], [True, False])
        self.assertFalse(history.has_passed_on(parts[0], "two"))
        self.assertRegex(history.render(parts, "one"), r"first +1 +0 +0 +1 .* UTC on one\nsecond +1 +0 +1 +0  never")

    def test_a_whole_run_begins_with_failures_and_goes_on_with_what_did_not_fit(self):
        def part(name, seconds):
            return Part(name, seconds, command=f"echo {name} >>ran")

        parts, history = [part("old", 1), part("large", 70), part("new", 1), part("failed", 1)], self.history()
        history.entries = {"old": Entry(100, "zero"), "failed": Entry(200, "zero", failed_with_seed=1)}
        Run(history, "one", 1).resume(parts, 60)
        Run(self.history(), "one", 2).resume(parts, 100)
        self.assertEqual(Path("ran").read_text().split(), ["failed", "new", "old", "large"])

    def test_a_damaged_history_is_refused_by_name(self):
        for text in ("", "[]", '{"commit": "", "parts": {"a": {"unknown": 1}}}'):
            Path("history.json").write_text(text)
            with self.assertRaisesRegex(SystemExit, "history.json is no history"):
                self.history()

    def test_a_second_run_on_one_history_is_refused(self):
        lock(Path("new/history.json"))
        lock(Path("new/other.json"))
        with self.assertRaisesRegex(SystemExit, "another run uses new/history.json"):
            lock(Path("new/history.json"))

    def test_a_budget_is_a_positive_number(self):
        self.assertEqual(parse_minutes("2.5"), 2.5)
        for text in ("0", "-1", "nan", "inf", "abc", ""):
            with self.assertRaisesRegex(SystemExit, "BUDGET_MINUTES"):
                parse_minutes(text)


class Changes(InFolder):
    def test_untracked_files_and_both_names_of_a_moved_file_are_changes(self):
        Path("old.rs").write_text("fn old() {}")
        commit = "git -c user.name=test -c user.email=test@localhost commit -qm first"
        subprocess.run(f"git init -q && git add . && {commit}", shell=True, check=True)
        first = name_commit()
        self.assertNotIn("+", first)
        subprocess.run(["git", "mv", "old.rs", "moved.rs"], check=True)
        Path("new.rs").write_text("one")
        before = name_commit()
        Path("new.rs").write_text("two")
        self.assertNotEqual(name_commit(), before)
        self.assertEqual(find_changes(first), ["moved.rs", "old.rs", "new.rs"])


class Leftovers(InFolder):
    def test_only_the_processes_of_the_run_are_ended_even_in_other_sessions(self):
        def start(directory, *arguments):
            env = {**os.environ, "TMPDIR": directory}
            command = ["sh", "-c", "read -r line; echo $line", *arguments]
            pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
            return self.enterContext(subprocess.Popen(command, env=env, start_new_session=True, **pipes))

        own, other = start(os.getcwd()), start(os.getcwd() + "-other")
        guard = start("/tmp", "guard", "--run-dir", os.getcwd() + "/run")
        subprocess.run([CHECKOUT / "scripts/end-leftovers.sh", os.getcwd()], check=True)
        self.assertEqual([own.wait(timeout=60), guard.wait(timeout=60)], [-9, -9])
        self.assertEqual(other.communicate(b"alive")[0], b"alive\n")


class Tests(InFolder):
    def test_a_runner_that_ends_without_a_report_fails_no_test(self):
        Path("scripts").mkdir()
        for name in ("setup.sh", "test.sh"):
            Path("scripts", name).symlink_to("/bin/false")
        with self.assertRaisesRegex(SystemExit, "without a report"):
            self.choose([wide("a::0")], 600)
        self.assertEqual(self.history().entries, {})

    def write_crate(self):
        for name, text in CRATE.items():
            Path(name).parent.mkdir(exist_ok=True)
            Path(name).write_text(text)
            os.chmod(name, 0o755)

    def test_a_test_that_two_tiers_run_has_a_result_in_each(self):
        self.write_crate()
        plain, repeated = list_tests("wide"), list_tests("microvm")
        self.assertEqual(self.choose(plain + repeated, 600).done, set(plain))
        Path("repaired").touch()
        Run(self.history(), "one", 1).resume(repeated, math.inf)
        passes = {part.name: self.history().has_passed_on(part, "one") for part in plain + repeated}
        self.assertEqual([name for name, has_passed in passes.items() if not has_passed], ["small broken"])
        self.assertTrue(passes["small broken (microvm)"])

    def test_only_the_failed_test_of_a_batch_stays_and_leftovers_fail_a_batch(self):
        self.write_crate()
        parts = list_tests("wide")
        run = self.choose(parts, 600)
        self.assertEqual((len(run.done), run.failed), (3, ["small broken"]))
        self.assertRegex(run.closing_lines[-1], "3 tests run: 2 passed, 1 failed")

        Path("repaired").touch()
        Path("left-behind").touch()
        self.assertEqual(self.choose(parts, 0).failed, ["small broken"])
        Path("left-behind").unlink()
        run = self.choose(parts, 0, commit="two")
        self.assertEqual(([part.name for part in run.done], run.failed), (["small broken"], []))
        self.assertEqual([self.history().of(part).passed_on for part in parts], ["two", "one", "one"])
