"""Single sign-on at a real provider, in Chromium and in a terminal, against three real nodes that
tests/cluster/tests/nodes/console.rs starts.

Usage: single_sign_on.py N1_URL N2_URL N3_URL

With PGSTEAD_SCREENSHOTS, each checked page is saved in that directory.
"""

import json
import os
import re
import subprocess
import sys
import tarfile
import time
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

from checks import Tab, chromium, until
from night import PGSTEAD, ask, check, log_in, pgstead
from playwright.sync_api import expect

BED = Path(os.environ["PGSTEAD_PROFILE"]).parent
HERE = BED / "sso"
# It has characters that a form must encode.
SECRET = "marked-secret+/=&% :1"
REFUSED, UNREACHABLE = 4, 5


class Provider:
    def __init__(self, program):
        self.program = program
        self.issuer = program.stdout.readline().strip()
        assert self.issuer, "the provider has not started; run scripts/setup.sh test"

    def set(self, **mode):
        """provider.mjs explains the keys."""
        print(json.dumps(mode), file=self.program.stdin, flush=True)
        assert self.program.stdout.readline() == "ok\n"


@contextmanager
def real_provider(urls):
    HERE.mkdir()
    new_key = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
    server = "-CA ca.crt -CAkey ca.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE"
    for name, more in [("ca", ""), ("server", server)]:
        words = f"openssl {new_key} -subj /CN={name} -keyout {name}.key -out {name}.crt {more}".split()
        subprocess.run(words, cwd=HERE, check=True, capture_output=True)
    (HERE / "secret").write_bytes(f"\ufeff{SECRET}\r\n".encode())
    (HERE / "terminal-secret").write_text("marked-secret-of-terminals\n")
    words = ["node", Path(__file__).with_name("provider.mjs"), HERE, HERE / "secret", HERE / "terminal-secret"]
    words += [f"{url}/ui/login/callback" for url in urls]
    with subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as program:
        yield Provider(program)


def fails(code, text, *words):
    done = subprocess.run([PGSTEAD, *words], capture_output=True, text=True, timeout=300)
    assert done.returncode == code and text in done.stderr, f"pgstead {words}: {done}"
    assert "marked-secret" not in done.stdout + done.stderr


def enable_words(provider, *more):
    return ["access", "sso", "enable", "--issuer", provider.issuer, "--ca-file", str(HERE / "ca.crt"), *more]


def set_up(provider, urls):
    client = ["--client-id", "pgstead", "--client-secret-file", str(HERE / "secret")]
    assert all(f"{url}/ui/login/callback" in pgstead("access", "sso", "show") for url in urls)
    fails(UNREACHABLE, "--ca-file", "access", "sso", "enable", "--issuer", provider.issuer, *client)
    with_slash = [word + "/" if word == provider.issuer else word for word in enable_words(provider, *client)]
    fails(UNREACHABLE, "give exactly that as the issuer", *with_slash)
    print(pgstead(*enable_words(provider, *client)))
    pgstead("project", "create", "shop")
    pgstead("access", "sso", "map", "dba", "--role", "admin")
    pgstead("access", "sso", "map", "staff", "--role", "viewer")
    print(pgstead("access", "sso", "map", "/teams/shop", "--role", "owner", "--project", "shop"))
    (HERE / "pgstead-ca.pem").write_text(pgstead("ca", "status", "--pem"))


def sign_in(browser, url, person, path="/ui"):
    tab = Tab(browser)
    tab.page.goto(url + path)
    tab.page.get_by_role("link", name="Use single sign-on").click()
    tab.page.get_by_role("link", name=person).click()
    return tab


def expect_in(tab, who):
    expect(tab.page.locator("header .who, [role=alert]:visible").first).to_be_visible()
    assert tab.page.locator("header .who").all_inner_texts() == [who], tab.page.inner_text("body")


def expect_refusal(tab, text):
    expect(tab.page.locator("header .who, [role=alert]:visible").first).to_be_visible()
    assert text in tab.page.inner_text("main"), tab.page.inner_text("body")
    assert not [cookie for cookie in tab.page.context.cookies() if cookie["name"] == "__Host-pgstead"]


def logins():
    return [
        token["name"] for token in json.loads(pgstead("access", "list", "--output", "json")) if "sso_group" in token
    ]


def use_the_console(browser, urls):
    tab = Tab(browser)
    tab.page.goto(f"{urls[0]}/ui/access")
    check(tab, "sso-login")
    tab.press(tab.page.get_by_role("link", name="Use single sign-on"))
    # A later login in another tab must not spoil this one.
    later = tab.page.context.new_page()
    later.goto(f"{urls[0]}/ui/login/sso")
    later.close()
    with tab.page.expect_request(re.compile("/ui/login/callback")) as returned:
        tab.page.get_by_role("link", name="ada").click()
    expect_in(tab, "sso:ada@example.com admin")
    assert tab.page.url == f"{urls[0]}/ui/access"
    expect(tab.page.locator("main")).to_contain_text("login, group dba")
    check(tab, "sso-access")
    tab.page.get_by_role("button", name="Log out").click()
    expect(tab.page.locator("h1")).to_have_text("Log in")
    assert logins() == []

    # The address with the code is of no use to another browser, even to one that has begun a login.
    other = Tab(browser)
    other.page.goto(returned.value.url)
    expect_refusal(other, "has not begun this login")
    with other.page.expect_request(re.compile("code_challenge")) as leaving:
        other.page.get_by_role("link", name="Use single sign-on").click()
    asked = parse_qs(urlsplit(leaving.value.url).query)
    assert asked["code_challenge_method"] == ["S256"] and asked["nonce"] != asked["state"], asked
    expect(other.page.get_by_role("link", name="ada")).to_be_visible()
    other.page.goto(returned.value.url)
    expect_refusal(other, "has not begun this login")
    other.page.goto(re.sub("state=[^&]*", f"state={asked['state'][0]}", returned.value.url))
    expect_refusal(other, "invalid_grant")

    bob = sign_in(browser, urls[1], "bob")
    expect(bob.page.locator("main")).to_contain_text("has the role viewer for the deployment")
    check(bob, "sso-choice")
    bob.page.get_by_role("link", name="Log in for project shop").click()
    expect_in(bob, "sso:bob@example.com owner")
    # An open page reloads itself when its login is revoked, which would abort the next navigation.
    bob.page.goto("about:blank")
    pgstead("access", "sso", "unmap", "/teams/shop")
    bob.page.goto(f"{urls[1]}/ui")
    expect(bob.page.get_by_role("alert")).to_contain_text("was revoked")
    pgstead("access", "sso", "map", "/teams/shop", "--role", "owner", "--project", "shop")

    mallory = sign_in(browser, urls[2], "mallory")
    expect_refusal(mallory, "sso:mallory@example.com is in no group that has a role here")
    check(mallory, "sso-refused")
    expect_refusal(sign_in(browser, urls[2], "nobody"), "access_denied")
    for each in [tab, other, bob, mallory]:
        each.page.close()


def refuse_bad_tokens(browser, provider, url):
    now, before = int(time.time()), logins()
    for mode, text in [
        ({"claims": {"exp": now - 3600}}, "it has expired"),
        ({"claims": {"nbf": now + 3600}}, "not valid yet"),
        ({"claims": {"exp": None}}, "no valid claim exp"),
        ({"claims": {"iss": "https://other.example"}}, "from another issuer"),
        ({"claims": {"aud": "grafana"}}, "for another client"),
        ({"claims": {"aud": ["pgstead", "grafana"], "azp": "grafana"}}, "for another client"),
        ({"claims": {"nonce": "other"}}, "its nonce"),
        ({"claims": {"sub": "bob"}}, "about another person"),
        ({"signer": "foreign"}, "none of the provider's published keys"),
        ({"signer": "none"}, "not signed with a public key"),
        ({"signer": "secret"}, "not signed with a public key"),
    ]:
        provider.set(**mode)
        tab = sign_in(browser, url, "ada")
        expect_refusal(tab, text)
        tab.page.close()
    assert logins() == before
    # The first of these shows that a changed token is not refused for the change alone. Each other one has a new key.
    for mode in [
        {"claims": {"aud": ["pgstead", "grafana"]}},
        *({"algorithm": one} for one in ["ES256", "PS256", "EdDSA"]),
        {},
    ]:
        provider.set(**mode)
        tab = sign_in(browser, url, "ada")
        expect_in(tab, "sso:ada@example.com admin")
        tab.page.close()
    # This provider has the groups and the address in its userinfo. Many others put them into the ID token.
    provider.set(claims={"groups": ["staff"], "email": "grace@example.com"})
    tab = sign_in(browser, url, "ada")
    expect_in(tab, "sso:grace@example.com viewer")
    tab.page.close()
    provider.set()


def log_in_from_terminal(browser, person, *words, meanwhile=lambda: None):
    """Returns the exit code and the output of `access login`, whose code the person confirms."""
    words = [PGSTEAD, "access", "login", "--profile", HERE / f"{person}.json", *words]
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(words, text=True, **pipes) as program:
        try:
            first = program.stdout.readline()
            found = re.fullmatch(r"Open (\S+) in a browser, and confirm the code (\S+)\.\n", first)
            assert found, first
            meanwhile()
            tab = Tab(browser)
            tab.page.goto(found[1])
            expect(tab.page.locator("h1")).to_have_text(found[2])
            tab.page.get_by_role("button", name="Confirm").click()
            tab.page.get_by_role("link", name=person).click()
            said = program.communicate(timeout=300)[0]
            tab.page.close()
            print(first + said)
            return program.returncode, said
        finally:
            program.kill()


def use_a_terminal(browser, provider, urls):
    first = ["--server", urls[1], "--ca-file", HERE / "pgstead-ca.pem"]
    ada = ["--profile", str(HERE / "ada.json")]
    fails(2, "which a login would replace", "access", "login")
    fails(2, "the first login needs --server", "access", "login", *ada)
    code, said = log_in_from_terminal(browser, "ada", *first)
    assert code == 0 and "role admin" in said, said
    pgstead("project", "create", "blog", *ada)
    assert "blog" in pgstead("events", "--by", "sso:ada@example.com")
    code, said = log_in_from_terminal(browser, "mallory", *first)
    assert code == REFUSED and "in no group" in said and not (HERE / "mallory.json").exists(), said
    until(
        "the audit has the refusal",
        lambda: "sso:mallory@example.com" in pgstead("events", "--kinds", "request_refused"),
    )

    for outage, text in [("down", "cannot be reached"), ("slow", "did not answer within 10 s")]:
        provider.set(outage=outage)
        fails(UNREACHABLE, text, "access", "login", *ada)
        pgstead("project", "list", *ada)
    provider.set(outage="down")
    tab = Tab(browser)
    tab.page.goto(f"{urls[0]}/ui")
    tab.page.get_by_role("link", name="Use single sign-on").click()
    expect_refusal(tab, "Access tokens still work")
    log_in(tab, urls[0], json.loads((BED / "profile.json").read_text())["token"])
    tab.page.close()
    provider.set()

    pgstead("access", "revoke", "sso:ada@example.com")
    assert "sso:ada@example.com" not in logins()
    fails(REFUSED, "pgstead access login", "status", *ada)


def use_two_clients(browser, provider, url):
    """Each client has one flow, and lacks the scope `groups`. So the address is the group."""
    login = ["access", "login", "--profile", str(HERE / "ada.json")]
    web = enable_words(provider, "--client-id", "web", "--client-secret-file", str(HERE / "secret"))
    terminal = ["--terminal-client-id", "terminal", "--terminal-client-secret-file", str(HERE / "terminal-secret")]
    by_address = ["--no-groups-scope", "--groups-claim", "email"]
    pgstead(*web, *by_address)
    fails(REFUSED, "the provider has refused the login", *login)

    assert "Terminals use the client terminal" in pgstead(*web, *terminal)
    fails(REFUSED, "--no-groups-scope", *login)
    tab = Tab(browser)
    tab.page.goto(f"{url}/ui/login/sso")
    expect_refusal(tab, "--no-groups-scope")
    tab.page.close()

    pgstead("access", "sso", "map", "ada@example.com", "--role", "operator")
    for client in [["--terminal-client-id", "public"], terminal]:
        pgstead(*web, *client, *by_address)
        code, said = log_in_from_terminal(browser, "ada")
        assert code == 0 and "role operator" in said, said
    tab = sign_in(browser, url, "ada")
    expect_in(tab, "sso:ada@example.com operator")
    tab.page.close()

    provider.set(claims={"aud": "web"})
    code, said = log_in_from_terminal(browser, "ada")
    assert code == REFUSED and "another client than terminal" in said, said
    for claims, text in [
        ({"aud": "terminal"}, "another client than web"),
        ({"email_verified": False}, "not marked as verified"),
    ]:
        provider.set(claims=claims)
        tab = sign_in(browser, url, "ada")
        expect_refusal(tab, text)
        tab.page.close()
    provider.set()


def keep_the_secret(urls):
    pgstead("report", "--save", str(HERE / "report.tar.gz"))
    with tarfile.open(HERE / "report.tar.gz") as report:
        texts = [report.extractfile(one).read().decode(errors="replace") for one in report if one.isfile()]
    logs = [log.read_text() for log in BED.glob("*/daemon.log")]
    assert len(logs) == len(urls) and texts
    texts += [pgstead(*words.split(), "--output", "json") for words in ["access sso show", "events --since 1d"]]
    assert not any("marked-secret" in text for text in texts + logs)


def outlive_the_controller(browser, provider, urls):
    """A public client, and a login during which the controller dies."""
    pgstead(*enable_words(provider, "--client-id", "public"))
    nodes = json.loads(pgstead("node", "list", "--output", "json"))
    controller = int(next(node["name"] for node in nodes if node["controller"])[1:])
    words = ["--server", urls[controller % len(urls)], "--ca-file", HERE / "pgstead-ca.pem", "--project", "shop"]
    code, said = log_in_from_terminal(browser, "bob", *words, meanwhile=lambda: ask(f"kill {controller}"))
    assert code == 0 and "role owner (scope: project shop)" in said, said
    bob = ["--profile", str(HERE / "bob.json")]
    fails(REFUSED, "needs the role admin", "access", "sso", "disable", *bob)
    pgstead("access", "logout", *bob)
    fails(REFUSED, "was revoked", "status", *bob)

    # The profile of the earlier login has all that the next one needs.
    pgstead(*enable_words(provider, "--client-id", "public", "--ttl", "1s"))
    code, said = log_in_from_terminal(browser, "bob")
    assert code == 0 and "With --project you get your role in: shop" in said, said
    until(
        "the login expires", lambda: subprocess.run([PGSTEAD, "access", "whoami", *bob], capture_output=True).returncode
    )
    fails(REFUSED, "expired", "status", *bob)
    pgstead("access", "sso", "disable")
    assert logins() == []
    fails(REFUSED, "has no single sign-on", "access", "login", *bob)


def main(urls):
    with real_provider(urls) as provider, chromium() as browser:
        set_up(provider, urls)
        use_the_console(browser, urls)
        refuse_bad_tokens(browser, provider, urls[0])
        use_a_terminal(browser, provider, urls)
        use_two_clients(browser, provider, urls[0])
        keep_the_secret(urls)
        outlive_the_controller(browser, provider, urls)


if __name__ == "__main__":
    main(sys.argv[1:])
