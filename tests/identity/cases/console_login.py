"""Single sign-on in Chromium, through HAProxy in front of three nodes."""

import os
import pathlib
import re
import runpy

from nodes import cluster
from sso import PEOPLE, ROLES, Company
from stage import HOST, Server, installed, listens, same, until

CONSOLE = pathlib.Path(__file__).resolve().parents[2] / "console"
Browser = runpy.run_path(CONSOLE / "browser.py")["Browser"]
MARKUP = "<img src=x>@example.com"


def start_balancer(stage, nodes, port):
    """Balances each request, and makes sure that a login starts and finishes on different nodes."""
    _, certificate, key = stage.certificate()
    bundle = stage.file("balancer.pem", certificate.read_text() + key.read_text())
    lines = [
        "global\n maxconn 200\n nbthread 1\n log stdout format raw daemon",
        "listen console\n mode http\n balance roundrobin\n log global\n log-format '%s %ST %HPO'",
        " timeout connect 60s\n timeout client 120s\n timeout server 120s\n http-reuse always",
        f" bind {HOST}:{port} ssl crt {bundle}",
        " use-server n2 if { path_end :startBrowser }\n use-server n3 if { path_end :finishBrowser }",
        *(f" server {node.name} {HOST}:{node.ports['api']} ssl verify none" for node in nodes),
    ]
    configuration = stage.file("haproxy.cfg", "\n".join(lines) + "\n")
    balancer = Server(stage, "haproxy", [installed("haproxy", "haproxy"), "-db", "-f", configuration])
    balancer.start()
    balancer.wait_until(lambda: listens(port))
    return balancer


def arrive_at(browser, url):
    """Waits for a navigation to end, because elements cannot be read while it is in progress."""
    until(lambda: browser.driver.current_url.startswith(url), lambda: f"{url}, not {browser.driver.current_url}")


def pass_provider_pages(browser, subject):
    """Fills in the provider's login page, and confirms its consent page."""
    page = browser.driver.current_url
    browser.write("Enter any login", subject)
    browser.write("and password", "any")
    browser.press("Sign-in")
    until(lambda: browser.driver.current_url != page, "the consent page")
    browser.press("Continue")


def sign_in(browser, company, subject):
    browser.driver.execute_cdp_cmd("Network.clearBrowserCookies", {})
    browser.press("Sign in with company")
    arrive_at(browser, company.provider.url)
    pass_provider_pages(browser, subject)
    arrive_at(browser, browser.url)


def check_appearance(browser, name):
    assert browser.all_named() and not browser.visible("img[src=x]")
    same(browser.script((CONSOLE / "contrast.js").read_text()), [])
    if directory := os.environ.get("ROOKERY_SCREENSHOTS"):
        browser.driver.save_screenshot(f"{directory}/{name}.png")


def through_a_load_balancer(stage):
    nodes, port = cluster(stage, long_lease=True), stage.port()
    url = f"https://{HOST}:{port}"
    company = Company(stage, nodes, f"{url}/")
    company.provider.set(people=PEOPLE | {"markup-1": {"email": MARKUP, "groups": ["admins"]}})
    company.node.run("token", "create", "script", "--role", "viewer", token=company.login("markup-1"))
    balancer = start_balancer(stage, nodes, port)
    browser = stage.enter_context(Browser(url))

    browser.driver.get(f"{url}/#/access")
    browser.says("Sign in with company")
    check_appearance(browser, "sign-in")
    sign_in(browser, company, "admin-1")
    browser.says(f"created by {MARKUP}")
    same(browser.driver.current_url, f"{url}/#/access")
    check_appearance(browser, "logins")
    same(re.findall(r"(n\d) 200 \S+logins:(\w+)", balancer.log.read_text()), [("n2", "startBrowser"), ("n3", "finishBrowser")])
    same(browser.script("return Object.keys(sessionStorage)"), ["rookery.token"])
    secret = browser.script("return sessionStorage['rookery.token']")
    browser.open("audit")
    browser.says("admin@example.com (company, admin-1)")
    check_appearance(browser, "audit")
    same([message for message in browser.complaints() if "favicon" not in message], [])
    browser.press("Sign out")
    until(lambda: not company.accepts(secret), "the login is revoked")

    # A link with somebody else's valid code does not sign this tab in.
    foreign = company.authorize()
    browser.driver.get(f"{url}/?code={foreign['code']}&state={foreign['state']}")
    browser.says("not started in this tab")
    sign_in(browser, company, "visitor-1")
    browser.says("visitor@example.com has no role")
    check_appearance(browser, "denied")

    # A login that starts at one node's own address moves to the public URL.
    browser.driver.get(f"https://{HOST}:{nodes[0].ports['api']}/#/registries")
    sign_in(browser, company, "operator-1")
    browser.heading("Registries")
    browser.says("operator@example.com")
    company.apply(roles=ROLES[1:])
    browser.says("Your login has expired or been revoked")
    company.secrets += [secret, foreign["code"]]
    company.check_secrecy()
