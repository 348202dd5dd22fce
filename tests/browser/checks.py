"""Starts Chromium, and checks a page: accessibility, policy reports, its width, its size, and where it loads from."""

import shutil
import time
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import urlsplit

from playwright.sync_api import expect, sync_playwright

AXE = Path(__file__).parents[2] / "target/browser/node_modules/axe-core/axe.min.js"
PAGE_BYTES_MAX = 150_000
# Only a failing test waits this long.
TIMEOUT_MS = 120_000
LOOKS = [(1440, "light"), (390, "dark"), (1440, "dark"), (390, "light")]
# The texts of the map's members that overflow their pills, and of the events' cells that end beyond the screen.
CUT_OFF = """() => [
    ...[...document.querySelectorAll(".map .pill")].filter((pill) => pill.scrollWidth > pill.clientWidth + 1),
    ...[...document.querySelectorAll(".journal td")].filter((cell) => cell.getBoundingClientRect().right > innerWidth),
].slice(0, 3).map((element) => element.textContent)"""
# The buttons of the page's header that have a line to themselves.
WRAPPED = """() => {
    const parts = [...document.querySelectorAll(".top > :not(.skip)")].filter((part) => part.offsetHeight > 0);
    const isAbove = (one, other) => one.getBoundingClientRect().bottom <= other.getBoundingClientRect().top;
    const isAlone = (one) => parts.every((other) => other === one || isAbove(one, other) || isAbove(other, one));
    return parts.filter((part) => part.matches(".pause, .logout") && isAlone(part)).map((part) => part.textContent);
}"""

expect.set_options(timeout=TIMEOUT_MS)


def until(what, attempt):
    """Repeats an attempt until its result is true. On a busy machine, a page may say that a read took too long."""
    deadline = time.monotonic() + TIMEOUT_MS / 1000
    while not attempt():
        assert time.monotonic() < deadline, f"expected that {what}"


@contextmanager
def chromium():
    program = shutil.which("chromium")
    assert program, "chromium is missing; run scripts/setup.sh test"
    with sync_playwright() as playwright:
        # Chromium's own requests to the internet must not leave the machine.
        browser = playwright.chromium.launch(
            executable_path=program, args=["--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*"]
        )
        try:
            yield browser
        finally:
            browser.close()


class Tab:
    """A page in a browser profile of its own. It collects script errors, policy reports and requests to other sites."""

    def __init__(self, browser, **options):
        context = browser.new_context(viewport={"width": 1440, "height": 900}, ignore_https_errors=True, **options)
        context.set_default_timeout(TIMEOUT_MS)
        self.page = context.new_page()
        self.faults = []
        self.page.on("pageerror", lambda error: self.faults.append(f"script error: {error}"))
        self.page.on("dialog", lambda dialog: (self.faults.append("markup ran as a script"), dialog.dismiss()))
        self.page.on("console", self._on_message)
        self.page.on("request", self._on_request)

    def _on_message(self, message):
        if "Content Security Policy" in message.text:
            self.faults.append(message.text)

    def _on_request(self, request):
        if not request.is_navigation_request() and urlsplit(request.url).netloc != urlsplit(self.page.url).netloc:
            self.faults.append(f"loaded from elsewhere: {request.url}")

    def go(self, path):
        site = urlsplit(self.page.url)
        until(f"{path} is shown", lambda: self.page.goto(f"{site.scheme}://{site.netloc}{path}").ok)

    def hold(self, element):
        """Stops the refreshes while the page has this element. Returns whether the page was live."""
        was_live = element.evaluate("""(element) => {
            if (!element.isConnected) return null;
            const wasLive = document.body.hasAttribute("data-live");
            document.body.removeAttribute("data-live");
            return wasLive;
        }""")
        # A refresh may have removed the element since it was found.
        return self.hold(element) if was_live is None else was_live

    def size_bytes(self):
        """The page with its style sheet, script and icon, uncompressed."""
        return self.page.evaluate("""() => {
            const entries = ["navigation", "resource"].flatMap((type) => performance.getEntriesByType(type));
            const sizes = new Map(entries.map((entry) => [entry.name, entry.decodedBodySize]));
            return [...sizes.values()].reduce((sum, size) => sum + size, 0);
        }""")

    def check(self, looks=LOOKS[:2], pictures=None, is_old=False):
        """Checks the present page at each width and colour scheme. With `pictures`, it saves a screenshot of each."""
        page = self.page
        page.wait_for_load_state()
        found = [f"{self.size_bytes()} bytes"] if self.size_bytes() > PAGE_BYTES_MAX else []
        # The checker blocks the page for seconds, after which it would count as old.
        was_live = not is_old and self.hold(page.locator("body"))
        expect(page.locator("body.is-stale")).to_have_count(int(is_old))
        page.evaluate(AXE.read_text())
        for width, scheme in looks:
            page.set_viewport_size({"width": width, "height": 900})
            page.emulate_media(color_scheme=scheme)
            violations = page.evaluate("""async () => {
                document.getAnimations().forEach((animation) => animation.cancel());
                const { violations } = await axe.run({ resultTypes: ["violations"], preload: false });
                const describe = (rule) => rule.nodes.map((node) => `${rule.id}: ${node.html} ${node.failureSummary}`);
                return violations.flatMap(describe);
            }""")
            found += [f"{width} {scheme}: {violation}" for violation in violations[:5]]
            if page.evaluate("document.documentElement.scrollWidth > innerWidth"):
                found.append(f"{width} {scheme}: the page scrolls sideways")
            found += [f"{width} {scheme}: cut off: {text}" for text in page.evaluate(CUT_OFF)]
            found += [f"{width} {scheme}: on a line of its own: {text}" for text in page.evaluate(WRAPPED)]
            if pictures:
                page.screenshot(path=f"{pictures}-{width}-{scheme}.png", full_page=True, caret="initial")
        page.set_viewport_size({"width": 1440, "height": 900})
        page.emulate_media(color_scheme="light")
        if was_live:
            page.evaluate("document.body.setAttribute('data-live', '')")
        assert not found + self.faults, f"{page.url}:\n" + "\n".join(found + self.faults)

    def reach(self, target):
        """Presses Tab until `target` has the focus."""
        self.hold(target)
        for _ in range(300):
            if target.evaluate("element => element === document.activeElement"):
                return
            self.page.keyboard.press("Tab")
        raise AssertionError(f"the keyboard does not reach {target} on {self.page.url}")

    def press(self, target):
        """Follows a link or sends a form, by keyboard."""
        self.reach(target)
        with self.page.expect_navigation():
            self.page.keyboard.press("Enter")
