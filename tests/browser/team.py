"""A team's first jobs, in Chromium, against one real node that tests/cluster/tests/nodes/console.rs starts.

Usage: team.py NODE_URL

With PGSTEAD_SCREENSHOTS, each checked page is saved in that directory.
"""

import json
import sys
from datetime import datetime

from checks import Tab, chromium, until
from night import MARKUP, check, confirm, log_in, pgstead, sql
from playwright.sync_api import expect


def fill_in(tab, button, **fields):
    """Opens a form by its button, and runs its dry run with these fields."""
    tab.press(tab.page.get_by_role("link", name=button))
    for name, value in fields.items():
        tab.page.locator(f"main input[name={name}]").fill(value)
    tab.press(tab.page.locator("#check"))
    expect(tab.page.locator("#confirm")).to_be_visible()
    check(tab, "form-" + button.strip("…").split()[-1])


def create_everything(tab):
    fill_in(tab, "Create a cluster…", name="cart", members="1")
    confirm(tab, "The creation has succeeded.")
    tab.go("/ui/clusters/cart/databases")
    fill_in(tab, "Create a role…", name="etl", member_of="pg_monitor")
    tab.press(tab.page.locator("#confirm"))
    fill_in(tab, "Create a database…", name="reports", owner="etl")
    tab.press(tab.page.locator("#confirm"))
    expect(tab.page.locator("#databases").get_by_role("row").filter(has_text="reports")).to_contain_text("etl")
    check(tab, "databases")
    assert (
        sql("cart", "select pg_has_role(datdba, 'pg_monitor', 'member') from pg_database where datname = 'reports'")
        == "t"
    )

    tab.go("/ui/clusters/cart/settings")
    fill_in(tab, "Change a setting…", name="work_mem", value="12MB")
    confirm(tab, "The update has succeeded.")
    assert sql("cart", "show work_mem") == "12MB"


def search_the_log(tab):
    sql("cart", f"do $$ begin raise log 'a needle'; raise warning 'a needle {MARKUP}'; raise warning 'hay'; end $$")
    tab.go("/ui/clusters/cart/logs")
    expect(tab.page.locator("#lines")).to_contain_text("hay")
    tab.page.locator("#contains").fill("A NEEDLE")
    tab.page.locator("#severity").select_option("warning")
    tab.press(tab.page.get_by_role("button", name="Show"))
    found = tab.page.locator("#lines").inner_text()
    assert found.count("a needle") == 1 and MARKUP in found and "hay" not in found, found
    check(tab, "log-search")


def zoom_a_chart(tab):
    tab.go("/ui/clusters/cart/charts?since=15m")
    tab.press(tab.page.locator("figcaption a").first)
    plot = tab.page.locator(".charts.large .plot")
    expect(plot).to_be_visible()
    box = plot.bounding_box()
    tab.page.mouse.move(box["x"] + box["width"] * 0.75, box["y"] + 50)
    tab.page.mouse.down()
    tab.page.mouse.move(box["x"] + box["width"] * 0.95, box["y"] + 50, steps=3)
    assert "gradient" in plot.evaluate("plot => getComputedStyle(plot).backgroundImage")
    with tab.page.expect_navigation():
        tab.page.mouse.up()
    start, end = (datetime.fromisoformat(tab.page.locator(field).input_value()) for field in ["#from", "#until"])
    assert 170 <= (end - start).total_seconds() <= 195, tab.page.url
    expect(tab.page.locator("figure")).to_have_count(1)
    check(tab, "chart-zoomed")


def create_a_token(browser, tab, url):
    tab.go("/ui/access")
    fill_in(tab, "Create a token…", name="ci")
    with tab.page.expect_navigation():
        tab.page.evaluate("const button = document.getElementById('confirm'); button.click(); button.click()")
    secret = tab.page.locator("#secret code").inner_text()
    check(tab, "token")
    other = Tab(browser)
    log_in(other, url, secret, "/ui/access")
    until(
        "the new token is a viewer",
        lambda: "with the role viewer for the project shop" in other.page.inner_text("main"),
    )


def main(url):
    pgstead("project", "create", "shop")
    made = pgstead("access", "create", "team", "--role", "owner", "--project", "shop", "--output", "json")
    with chromium() as browser:
        tab = Tab(browser)
        log_in(tab, url, json.loads(made)["secret"], "/ui/clusters")
        create_everything(tab)
        search_the_log(tab)
        zoom_a_chart(tab)
        create_a_token(browser, tab, url)


if __name__ == "__main__":
    main(sys.argv[1])
