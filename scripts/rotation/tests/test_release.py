"""The page of evidence, the refusals of a release, and the list of components. Nothing here compiles."""

import contextlib
import io
import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from unittest import mock

CHECKOUT = Path(__file__).resolve().parents[3]
sys.path[:0] = [str(CHECKOUT / "scripts/rotation"), str(CHECKOUT / "scripts")]

from checkout import EVIDENCE, RESULTS, git, list_overrides, name_commit  # noqa: E402
from components import read_tree  # noqa: E402
from evidence import OTHER_SYSTEMS, OUTSIDE_SOFTWARE, write_page  # noqa: E402
from history import History  # noqa: E402
from main import begin_run  # noqa: E402
from parts import ALWAYS, LONG, ROTATING, Part  # noqa: E402
from releasable import check_all  # noqa: E402
from run import Run, run_and_read  # noqa: E402
from shared_results import adopt_results  # noqa: E402

COMMANDS = {part.name: part for part in [*ALWAYS, *ROTATING, *LONG]}
SOUND, BROKEN = Part("sound", 1, command="true"), Part("broken", 1, command="test -e target/repaired")


def commit(files: dict[str, str]) -> None:
    for name, text in files.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    subprocess.run("git add . && git commit -qm change", shell=True, check=True)


class InRepository(unittest.TestCase):
    def setUp(self) -> None:
        self.enterContext(contextlib.chdir(self.enterContext(tempfile.TemporaryDirectory())))
        self.enterContext(contextlib.redirect_stdout(io.StringIO()))
        self.enterContext(mock.patch.dict(os.environ, {"GIT_CONFIG_GLOBAL": os.devnull}))
        self.user = self.enterContext(mock.patch("os.geteuid", return_value=0))
        for name in list_overrides():
            del os.environ[name]
        git("init")
        git("config", "user.name", "test")
        git("config", "user.email", "test@localhost")
        manifest = '[workspace.package]\nversion = "1.2.0"\n'
        commit({"Cargo.toml": manifest, ".gitignore": "/target\n*.swp\n", "lib.rs": "", EVIDENCE: "", RESULTS: ""})
        self.machine = "first"

    def history(self) -> History:
        return History(Path(f"target/{self.machine}.json"))

    def run_parts(self, parts: list[Part], left_out: list[Part] | None = None) -> Run:
        run = begin_run(self.history())
        run.history.note_plan(parts + (left_out or []), run.commit)
        run.work_through(parts, "all")
        return run

    def page(self) -> str:
        write_page(self.history())
        return Path(EVIDENCE).read_text()


class Evidence(InRepository):
    def test_failed_parts_and_parts_that_did_not_run_are_named(self) -> None:
        self.run_parts([SOUND, BROKEN], [Part(f"crate test_{number}", 1, tier="wide") for number in range(23)])
        page = self.page()
        self.assertIn(f"**Not everything passed on commit `{name_commit()}`.** Of 25 parts, 1 passed, 1 failed", page)
        self.assertIn("| `wide` | tier | 0 | 0 | 23 |", page)
        self.assertIn("Parts that failed:\n\n- `broken`\n", page)
        self.assertIn("- `crate test_19`\n- 3 more of the tier `wide`\n", page)
        self.assertIn("`drill-random` did not run.", page)

    def test_results_of_another_commit_count_as_not_run(self) -> None:
        drill = Part("drill-random", 1, command="echo old output", quoted="old")
        self.run_parts([drill, BROKEN])
        commit({"lib.rs": "new"})
        self.run_parts([SOUND], [drill, BROKEN])
        self.assertIn("1 passed, 0 failed, and 2 did not run", self.page())
        self.assertNotIn("old output", self.page())

    def test_a_run_resumes_after_the_page_is_written_and_a_second_try_is_named(self) -> None:
        first = self.run_parts([SOUND, BROKEN])
        self.page()
        Path("target/repaired").touch()
        self.assertEqual(self.run_parts([BROKEN], [SOUND]).commit, first.commit)
        self.assertIn("**Everything passed", self.page())
        self.assertIn("passed when they were repeated:\n\n- `broken`\n", self.page())

    def test_a_run_resumes_after_a_commit_of_documents_and_after_no_other(self) -> None:
        tested = self.run_parts([SOUND]).commit
        commit({EVIDENCE: self.page(), "docs/watch/new.png": ""})
        Path("draft.md").touch()
        self.assertEqual(name_commit(), tested)
        commit({"docs/openapi.json": "{}"})
        self.assertEqual(name_commit(), git("rev-parse", "--short=10", "HEAD"))

    def test_a_failure_after_a_pass_is_a_failure(self) -> None:
        self.run_parts([SOUND])
        self.run_parts([Part("sound", 1, command="false")])
        self.assertIn("0 passed, 1 failed", self.page())

    def test_the_page_quotes_the_command_with_its_seed_and_the_chosen_lines(self) -> None:
        run = self.run_parts([Part("sim", 1, command='echo noise; echo sim: "$SEED" >&2', quoted="sim: ")])
        self.assertIn(f"$ echo noise; echo sim: {run.seed} >&2\nsim: {run.seed}\n```", self.page())

    def test_the_real_parts_quote_the_summaries_of_their_commands(self) -> None:
        summaries = {
            "test": ["test: the testbeds run Postgres 18", "Summary [ 480.1s] 9 tests run: 9 passed, 2 skipped"],
            "drill-random": ["KIND       ROUNDS  FAILED", "all-hosts  1  0  0  6.25 s", "seed 7: 1 rounds, 0 failed"],
            "sim": ["sim: 2000 seeds, 0 failed"],
            "suites": ["node-postgres, direct: 8 of 9 tests count", "regress, pooled: 0 switchovers, 3 tests differ"],
        }
        noise = ["PASSED seed-7-round-4: write gap 5.15 s", "sim: up to seed 5000, 0 failed", "     12  epochs"]
        run = Run(self.history(), "one", 1)
        for name, lines in summaries.items():
            run.note(COMMANDS[name], 1, 1, "\n".join(noise + lines))
            self.assertEqual(run.history.entries[name].quotes, lines)

    def test_the_page_describes_only_parts_that_exist(self) -> None:
        self.assertLessEqual({*OUTSIDE_SOFTWARE, *OTHER_SYSTEMS, "sim-combined"}, set(COMMANDS))

    def test_an_empty_history_leaves_the_page_alone(self) -> None:
        with self.assertRaisesRegex(SystemExit, "has no run"):
            self.page()
        self.assertEqual(git("status", "--short"), "")

    def test_a_run_with_changes_or_overrides_or_without_root_is_no_evidence(self) -> None:
        def assert_refused() -> None:
            self.run_parts([SOUND])
            with self.assertRaisesRegex(SystemExit, "expected a plain commit"):
                self.page()

        for name in ("PGSTEAD_BIN", "SUITE", "PGSTEAD_TEST_MAJOR"):
            with mock.patch.dict(os.environ, {name: "other"}):
                assert_refused()
        self.user.return_value = 1000
        assert_refused()
        self.user.return_value = 0
        Path("lib.rs").write_text("changed")
        assert_refused()

    def test_an_edit_during_the_run_voids_the_later_results_unless_it_is_in_a_document(self) -> None:
        document = Part("document", 1, command="echo new >README.md && git add . && git commit -qm document")
        code = Part("code", 1, command="echo new >lib.rs && git commit -qam code")
        self.run_parts([document, code, SOUND])
        self.assertIn("that did not run:\n\n- `code`\n- `sound`\n", self.page())

    def test_a_leftover_process_that_holds_the_output_does_not_hold_the_run(self) -> None:
        os.mkfifo("fifo")
        self.assertEqual(run_and_read(["sh", "-c", "cat fifo & echo last; exit 3"], {**os.environ}), (3, "last\n"))
        Path("fifo").write_text("")


class SeveralMachines(InRepository):
    def sitting(self, machine: str, parts: list[Part]) -> set[str]:
        """Runs `make test-all` and `make evidence`, and commits. Returns the parts that ran."""
        self.machine = machine
        run = begin_run(self.history())
        run.history.note_plan([SOUND, BROKEN], run.commit)
        adopt_results(run.history)
        run.history.save()
        run.resume(parts, 60)
        commit({EVIDENCE: self.page(), "sitting.md": machine + str(run.seed)})
        return {part.name for part in run.done}

    def test_another_machine_goes_on_and_its_page_can_be_released(self) -> None:
        self.assertEqual(self.sitting("first", [SOUND, BROKEN]), {"sound", "broken"})
        Path("target/repaired").touch()
        self.assertEqual(self.sitting("second", [SOUND, BROKEN]), {"broken"})
        self.assertEqual(self.sitting("first", [SOUND, BROKEN]), set())
        self.assertIn("passed when they were repeated:\n\n- `broken`\n", self.page())
        git("tag", "v1.2.0")
        self.assertEqual(check_all(), "1.2.0 " + git("rev-parse", "HEAD"))

    def test_results_for_other_code_are_neither_taken_nor_kept(self) -> None:
        self.sitting("first", [SOUND, BROKEN])
        commit({"lib.rs": "new"})
        self.assertEqual(self.sitting("second", [SOUND]), {"sound"})
        self.assertIn("1 passed, 0 failed, and 1 did not run", self.page())
        self.assertNotIn("broken", Path(RESULTS).read_text())

    def test_a_pass_does_not_hide_a_failure_of_the_other_machine(self) -> None:
        self.sitting("first", [SOUND])
        self.sitting("second", [])
        self.run_parts([Part("sound", 1, command="false")], [BROKEN])
        commit({EVIDENCE: self.page()})
        self.machine = "first"
        self.assertIn("Parts that failed:\n\n- `sound`\n", self.page())
        self.machine = "third"
        self.run_parts([SOUND], [BROKEN])
        self.assertIn("passed when they were repeated:\n\n- `sound`\n", self.page())

    def test_a_conflict_of_git_in_the_results_is_refused(self) -> None:
        self.run_parts([SOUND])
        Path(RESULTS).write_text("<<<<<<< HEAD\n")
        with self.assertRaisesRegex(SystemExit, "results.jsonl is not as `make evidence` writes it"):
            self.page()
        self.assertEqual(Path(EVIDENCE).read_text(), "")


class Refusals(InRepository):
    def setUp(self) -> None:
        super().setUp()
        self.run_parts([SOUND])
        self.page()
        self.commit_and_tag({"docs/new.md": "", "docs/watch/new.png": "", "CHANGELOG.md": ""})

    def commit_and_tag(self, files: dict[str, str]) -> None:
        commit(files)
        git("tag", "--force", "v1.2.0")

    def assert_refused(self, why: str) -> None:
        with self.assertRaisesRegex(SystemExit, why):
            check_all()

    def test_documents_may_differ_from_the_tested_commit(self) -> None:
        self.assertEqual(check_all(), "1.2.0 " + git("rev-parse", "HEAD"))

    def test_no_other_file_may_differ(self) -> None:
        git("mv", "lib.rs", "lib.md")
        self.commit_and_tag({"docs/openapi.json": "{}"})
        self.assert_refused("only documents may differ .* found docs/openapi.json, lib.rs;")

    def test_a_dirty_tree_is_refused(self) -> None:
        for name in ("CHANGELOG.md", "untracked.rs", "docs/ignored.swp"):
            Path(name).write_text("new")
        self.assert_refused("has changes in CHANGELOG.md, untracked.rs, docs/ignored.swp,")

    def test_the_only_tag_must_be_the_version(self) -> None:
        git("tag", "v1.3.0")
        self.assert_refused("tag v1.2.0 and v1.3.0, expected only v1.2.0")
        git("tag", "--delete", "v1.2.0")
        self.assert_refused("tag v1.3.0, expected only v1.2.0")
        git("tag", "--delete", "v1.3.0")
        self.assert_refused("no tag, expected v1.2.0")

    def test_an_incomplete_run_is_refused(self) -> None:
        self.run_parts([SOUND], [BROKEN])
        self.commit_and_tag({EVIDENCE: self.page()})
        self.assert_refused("does not say that everything passed")

    def test_a_tested_commit_that_the_clone_lacks_is_refused(self) -> None:
        self.commit_and_tag({EVIDENCE: "**Everything passed on commit `0123456789`.**\n"})
        self.assert_refused("lacks the tested commit 0123456789")


class Components(unittest.TestCase):
    LOCK = """package = [
        { name = "root", version = "1.0.0" },
        { name = "a", version = "2.0.0+c.1", checksum = "aa" },
        { name = "b", version = "3.0.0", checksum = "bb" },
        { name = "unused", version = "4.0.0", checksum = "cc" },
    ]"""

    def test_each_linked_crate_is_listed_once_and_without_a_local_path(self) -> None:
        tree = "0|root v1.0.0 (/a b/c)|MIT|\n1|a v2.0.0+c.1|MIT / Zlib|\n2|b v3.0.0||\n1|b v3.0.0|| (*)"
        crates, needs = read_tree(tree, self.LOCK)
        root, a, b = crates
        self.assertEqual(needs, {root: {a, b}, a: {b}, b: set()})
        self.assertEqual(crates[a]["purl"], "pkg:cargo/a@2.0.0%2Bc.1")
        self.assertEqual(crates[a]["licenses"], [{"expression": "MIT OR Zlib"}])
        self.assertEqual(crates[b]["hashes"], [{"alg": "SHA-256", "content": "bb"}])
        self.assertNotIn("purl", crates[root])
        self.assertNotIn("/a b", str(crates))

    def test_an_unknown_line_is_refused(self) -> None:
        with self.assertRaisesRegex(SystemExit, "cargo tree printed 'other'"):
            read_tree("other", self.LOCK)
