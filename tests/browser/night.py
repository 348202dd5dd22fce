"""A night on call, in Chromium, against three real nodes that tests/cluster/tests/nodes/console.rs starts.

Usage: night.py N1_URL N2_URL N3_URL

The cluster `app` is led from n1, and has a repository. A printed line such as `kill 1` asks for the death of that node.
With PGSTEAD_SCREENSHOTS, each checked page is saved in that directory.
"""

import json
import os
import re
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

from checks import LOOKS, Tab, chromium, until
from playwright.sync_api import expect

PGSTEAD = os.environ["PGSTEAD_BIN"]
SCREENSHOTS = os.environ.get("PGSTEAD_SCREENSHOTS")
MARKUP = "<img src=x onerror=alert(1)>"


def ask(fault):
    print(fault, flush=True)


def pgstead(*words):
    done = subprocess.run([PGSTEAD, *words], capture_output=True, text=True, timeout=300)
    assert done.returncode == 0, f"pgstead {words}: {done.stdout}{done.stderr}"
    return done.stdout.strip()


def sql(cluster, text):
    return pgstead("psql", cluster, "--", "-qAtc", text)


def count_switchovers():
    """The set-up may have needed one to make n1 the leader."""
    return pgstead("operation", "list", "--output", "json").count('"switchover"')


@contextmanager
def running(*words):
    program = subprocess.Popen([PGSTEAD, *words], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)
    try:
        yield program
    finally:
        program.terminate()
        program.wait()


def check(tab, name, looks=LOOKS[:1], is_old=False):
    tab.check(LOOKS if SCREENSHOTS else looks, SCREENSHOTS and Path(SCREENSHOTS) / name, is_old)


def log_in(tab, node_url, token, path="/ui"):
    tab.page.goto(node_url + path)
    tab.page.get_by_label("Access token").fill(token)
    tab.press(tab.page.get_by_role("button", name="Log in"))
    assert tab.page.url == node_url + path, tab.page.content()


def await_dry_run(tab):
    """Runs the dry run again until it finds no obstacle and no warning that must be overruled."""

    def is_clear():
        if tab.page.locator("#confirm.primary").count():
            return True
        tab.page.reload()

    until(f"the dry run of {tab.page.url} is clear", is_clear)


def confirm(tab, verdict):
    await_dry_run(tab)
    tab.press(tab.page.locator("#confirm"))
    expect(tab.page.locator("#progress h2")).to_have_text(re.compile("has succeeded|has failed"))
    assert tab.page.locator("#progress h2").inner_text() == verdict, tab.page.inner_text("main")


def back_up(tab):
    def jump():
        tab.page.keyboard.type("/app")
        with tab.page.expect_navigation():
            tab.page.keyboard.press("Enter")
        return tab.page.url.endswith("/ui/clusters/app")

    until("the search opens the cluster", jump)
    tab.press(tab.page.get_by_role("link", name="Back up…").first)
    expect(tab.page.locator("main")).to_contain_text("pgstead backup create app")
    check(tab, "form-backup")
    confirm(tab, "The backup has succeeded.")


def cancel_a_query(tab):
    tab.go("/ui/clusters/app/queries")
    with running("psql", "app", "--", "-qc", f"select pg_sleep(600), '{MARKUP}'") as psql:
        row = tab.page.get_by_role("row").filter(has_text=MARKUP).first
        expect(row).to_be_visible()
        check(tab, "queries")
        tab.press(row.get_by_role("link", name=re.compile("Cancel")))
        await_dry_run(tab)
        expect(tab.page.locator("#dry-run")).to_contain_text(MARKUP)
        check(tab, "form-cancel")
        tab.press(tab.page.locator("#confirm"))
        assert psql.wait(timeout=120) == 1
    # Postgres has logged the cancelled statement.
    tab.go("/ui/clusters/app/logs")
    expect(tab.page.locator("main")).to_contain_text(MARKUP)
    expect(tab.page.locator("main img")).to_have_count(0)
    check(tab, "logs")


def look_around(tab):
    pages = ["clusters", "hosts", "hosts/n1", "backups", "events", "access"]
    pages += [f"clusters/app{name}" for name in ["", "/charts", "/backups", "/settings", "/events", "/connect"]]
    for number, path in enumerate(pages):
        tab.go(f"/ui/{path}")
        check(tab, path.replace("/", "-"), [LOOKS[1 if path == "events" else number % 2]])


def watch_a_failover(browser, tab, urls, token):
    """The leader's host also serves the relayed page, and one page that was opened there."""
    on_n1, without_script = Tab(browser), Tab(browser, java_script_enabled=False)
    log_in(on_n1, urls[0], token)
    log_in(without_script, urls[1], token, "/ui/clusters/app/switchover")
    await_dry_run(without_script)
    tab.go("/ui/clusters/app")
    tab.page.keyboard.type("/half typed")
    tab.page.evaluate("window.wasNeverReloaded = true")

    switchovers = count_switchovers()
    ask("kill 1")
    expect(tab.page.locator("h2").first).to_contain_text("has taken over")
    expect(tab.page.locator("main")).to_contain_text(re.compile(r"Acknowledged commits lost\s*None"))
    expect(tab.page.locator("#live")).to_contain_text(re.compile("Live from n[23]"))
    assert tab.page.evaluate("window.wasNeverReloaded")
    expect(tab.page.locator("#go")).to_be_focused()
    expect(tab.page.locator("#go")).to_have_value("half typed")
    check(tab, "failover", LOOKS[:2])

    expect(on_n1.page.get_by_role("alert")).to_contain_text("This page is old")
    expect(on_n1.page.get_by_role("link", name="Try n2")).to_have_attribute("href", f"{urls[1]}/ui")
    check(on_n1, "old", LOOKS[:2], is_old=True)
    on_n1.page.close()

    # This form was drawn before the failover.
    without_script.press(without_script.page.locator("#confirm"))
    expect(without_script.page.get_by_role("alert")).to_contain_text("has changed since the dry run")
    assert count_switchovers() == switchovers
    without_script.page.close()

    tab.go("/ui")
    expect(tab.page.locator("main")).to_contain_text("n1 is unreachable")
    expect(tab.page.locator("#map tfoot")).to_contain_text(re.compile(r"No host can take app-\d. Bring n1 back"))
    check(tab, "overview-host-lost", LOOKS[:2])


def restore(tab, moment):
    tab.go("/ui/clusters/app/restore")
    field = tab.page.get_by_label("Moment, in UTC")
    tab.page.locator("[data-pick]").first.click()
    expect(field).not_to_have_value("")
    field.fill(moment)
    tab.press(tab.page.locator("#check"))
    expect(tab.page.locator("main")).to_contain_text(f"pgstead cluster restore app app-restored --at {moment}")
    check(tab, "form-restore", LOOKS[:2])
    confirm(tab, "The restore has succeeded.")
    assert sql("app-restored", "select string_agg(word, ' ') from words") == "before"


def log_in_without_a_quorum(browser, urls, token):
    """Kills the controller, which would go on observing without a quorum. Returns the name of the last node."""
    nodes = json.loads(pgstead("node", "list", "--output", "json"))
    killed, last = (2, 3) if any(node["controller"] and node["name"] == "n2" for node in nodes) else (3, 2)
    ask(f"kill {killed}")
    tab = Tab(browser)
    log_in(tab, urls[last - 1], token)
    expect(tab.page.locator("h1")).to_contain_text(re.compile("quorum|unknown", re.I))
    expect(tab.page.locator("main")).to_contain_text("app")
    check(tab, "overview-no-quorum")
    tab.go("/ui/clusters/app")
    expect(tab.page.locator("main .badge").first).to_have_text("Unknown")
    # Only the recorded steps and the result of the past failover stay green.
    expect(tab.page.locator("main .good:not(li.done)")).to_have_text([re.compile("None")])
    check(tab, "cluster-no-quorum")
    return f"n{last}"


def main(urls):
    token = json.loads(Path(os.environ["PGSTEAD_PROFILE"]).read_text())["token"]
    with chromium() as browser, running("--server", urls[0], "console", "--no-browser") as console:
        link = console.stdout.readline().strip()
        tab, stranger = Tab(browser), Tab(browser)
        tab.page.goto(link)
        expect(tab.page.locator("h1")).to_contain_text("takes writes")
        assert stranger.page.goto(link).status == 401, "a link works once"
        stranger.page.goto(f"{urls[0]}/ui")
        check(stranger, "login")
        stranger.page.close()
        check(tab, "overview")

        back_up(tab)
        sql("app", "create table words as select 'before' as word")
        # The field shows no zeros at the end of a time, so the last digit is never one.
        now = "to_char(clock_timestamp() at time zone 'UTC' + '0.01 s', 'YYYY-MM-DD\"T\"HH24:MI:SS.FF2')"
        moment = sql("app", f"select {now}") + "1"
        sql("app", f"select pg_sleep_until('{moment}Z'); insert into words values ('after')")
        cancel_a_query(tab)
        look_around(tab)
        watch_a_failover(browser, tab, urls, token)
        restore(tab, moment)
        last = log_in_without_a_quorum(browser, urls, token)
        tab.go("/ui")
        expect(tab.page.locator("#live")).to_contain_text(f"from {last}")
        # A forgotten selection does not keep its text old.
        clock = tab.page.locator("#live time")
        selected = clock.evaluate("time => (getSelection().selectAllChildren(time), time.textContent)")
        expect(clock).not_to_have_text(selected)


if __name__ == "__main__":
    main(sys.argv[1:])
