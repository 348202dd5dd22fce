"""Runs the rotation on a small crate, with the real runner and real commands."""

import contextlib
import io
import os
import sys
import tempfile
import unittest
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[3]
sys.path.insert(0, str(CHECKOUT / "scripts/rotation"))

from choice import near, next_batch, oldest_first  # noqa: E402
from history import Entry, History  # noqa: E402
from parts import Part, list_tests  # noqa: E402
from run import Run  # noqa: E402

CRATE = {
    "Cargo.toml": '[package]\nname = "small"\nedition = "2024"\n[workspace]\n',
    "src/lib.rs": """
        #[test] fn sound() {}
        #[test] fn sound_too() {}
        #[test] fn broken() { assert!(std::path::Path::new("repaired").exists()) }
    """,
    ".config/nextest.toml": '[profile.wide]\njunit.path = "junit.xml"\n',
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

    def test_a_damaged_history_is_refused_by_name(self):
        for text in ("", "[]", '{"commit": "", "parts": {"a": {"unknown": 1}}}'):
            Path("history.json").write_text(text)
            with self.assertRaisesRegex(SystemExit, "history.json is no history"):
                self.history()


class Tests(InFolder):
    def test_only_the_failed_test_of_a_batch_stays_and_leftovers_fail_a_batch(self):
        for name, text in CRATE.items():
            Path(name).parent.mkdir(exist_ok=True)
            Path(name).write_text(text)
            os.chmod(name, 0o755)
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
