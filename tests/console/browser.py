"""A browser with the console open, as somebody uses it: by the words on buttons, fields and headings."""

import os
import shutil
import time

from selenium import webdriver
from selenium.common.exceptions import ElementClickInterceptedException, StaleElementReferenceException
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys

# Long enough for the slowest machine; nothing takes so long unless it is broken.
PATIENCE_S = 60
# Between two looks at the page, which take the core that the page needs. Long waits look less often.
PAUSE_MIN_S, PAUSE_MAX_S = 0.1, 0.5

# Chromium looks for its maker's servers otherwise.
FLAGS = (
    "--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking --disable-component-update "
    "--disable-sync"
)

# The same engine without the browser's own windows, which take half of the time. Debian's script in /usr/bin would leave
# it running.
HEADLESS_SHELL = "/usr/lib/chromium/chromium-headless-shell"

VISIBLE = "return [...document.querySelectorAll(arguments[0])].filter((each) => each.checkVisibility())"

# The browser tells one accessible name per call. This spares the calls for what has the name in none of its texts.
MIGHT_BE_NAMED = VISIBLE + """.filter((each) => {
  const squeezed = (text) => text.replace(/\\s/g, '');
  const sources = [each, ...(each.labels ?? []), ...(each.ariaLabelledByElements ?? [])];
  const texts = [...sources.map((source) => source.innerText), each.ariaLabel, each.title, each.placeholder];
  return squeezed(texts.join('')).includes(squeezed(arguments[1]));
})"""

# Records whether the next press lands on an element. A press that misses is repeated, so its click must have no effect.
WATCH_PRESS = """
let hasMissed = true;
const watch = new AbortController();
const options = { capture: true, signal: watch.signal };
arguments[0].addEventListener('mousedown', () => { hasMissed = false; }, options);
addEventListener('click', (event) => { if (hasMissed) { event.preventDefault(); event.stopPropagation(); } }, options);
window.endWatch = () => { watch.abort(); return hasMissed; };"""

# GET requests hang until `resumeReads` is called.
STALL_READS = """
const original = window.fetch;
const resumed = new Promise((resolve) => { window.resumeReads = resolve; });
window.fetch = async (url, options) => {
  if (options?.method === 'GET') await resumed;
  return original(url, options);
};"""


class Browser:
    """Ends with its `with`."""

    def __init__(self, url, language="en", width=1280, is_whole=False):
        options = webdriver.ChromeOptions()
        shell = not is_whole and shutil.which(HEADLESS_SHELL)
        options.binary_location = shell or shutil.which("chromium") or shutil.which("google-chrome")
        # The node has made its certificate itself.
        options.accept_insecure_certs = True
        # A case that checks the question before leaving a page replaces `window.confirm`.
        options.unhandled_prompt_behavior = "accept"
        for flag in [*FLAGS.split(), f"--window-size={width},900", f"--accept-lang={language}"]:
            options.add_argument(flag)
        if hasattr(os, "geteuid") and os.geteuid() == 0:
            options.add_argument("--no-sandbox")
        options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
        self.driver = webdriver.Chrome(options, webdriver.ChromeService(shutil.which("chromedriver")))
        self.driver.set_script_timeout(PATIENCE_S)
        # No window is narrower than 500 pixels.
        screen = {"width": width, "height": 0, "deviceScaleFactor": 1, "mobile": False}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", screen)
        self.url = url
        self.with_name = set()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.driver.quit()

    def wait(self, condition, what):
        """The first result that is not empty."""
        began = time.monotonic()
        while (waited_s := time.monotonic() - began) < PATIENCE_S:
            try:
                if found := condition():
                    return found
            # A notification can cover a button for a few seconds.
            except (ElementClickInterceptedException, StaleElementReferenceException):
                pass
            time.sleep(min(max(PAUSE_MIN_S, waited_s / 3), PAUSE_MAX_S))
        raise AssertionError(f"no {what}; the page says:\n{self.text()}\n{self.complaints()}")

    def text(self):
        return self.driver.find_element(By.TAG_NAME, "body").text

    def script(self, code, *arguments):
        return self.driver.execute_script(code, *arguments)

    def visible(self, selector):
        return self.script(VISIBLE, selector)

    def says(self, text):
        self.wait(lambda: text in self.text(), f"text {text!r}")

    def named(self, selector, name, use=lambda element: None):
        """The last one of that name: those of a dialog come behind those of the page. A live page may draw it anew at
        any moment, so `use` is part of the search."""

        def found():
            for each in reversed(self.script(MIGHT_BE_NAMED, selector, name)):
                if each.accessible_name == name:
                    use(each)
                    return each

        return self.wait(found, f"{selector} {name!r}")

    def all_named(self):
        """Whether whatever can be used has a name for those who cannot see it."""
        # Each name takes a call. On a busy machine, a live page redraws some elements before one pass has ended.
        for each in self.visible("button, a, input, select, textarea, summary"):
            if each.id not in self.with_name and not each.accessible_name:
                return False
            self.with_name.add(each.id)
        return True

    def hit(self, element):
        """Clicks. Fails if the element moved or was redrawn before the press; a click that is lost afterwards is not
        repeated."""
        self.script(WATCH_PRESS, element)
        try:
            element.click()
        finally:
            # The click may have loaded another page.
            has_missed = self.script("return window.endWatch?.()")
        if has_missed:
            raise ElementClickInterceptedException("the press missed its element")

    def press(self, name):
        self.named("button, a, summary", name, self.hit)

    def click(self, selector, position=0):
        """For what has no name that is known beforehand."""
        chosen = lambda: self.visible(selector)[position : position + 1]
        self.wait(lambda: [self.hit(each) for each in chosen()], f"{selector} number {position + 1}")

    def write(self, label, text):
        self.named("input, textarea, select", label, lambda field: field.send_keys(Keys.CONTROL, "a", Keys.NULL, text))

    def heading(self, text):
        self.wait(lambda: [each for each in self.visible("h1") if each.text == text], f"heading {text!r}")

    def open(self, path=""):
        """Goes to a page by its address, and waits until it is there."""
        self.driver.get(f"{self.url}/#/{path}")
        self.arrived()

    def arrived(self):
        ready = "return Boolean(document.querySelector('main h1') && !document.querySelector('main[aria-busy]'))"
        self.wait(lambda: self.script(ready), "page")

    def stall_reads(self):
        """Simulates a slow server until `leave`."""
        self.script(STALL_READS)

    def leave(self):
        """Navigates away, which cancels the stalled requests."""
        self.open("nothing")
        self.heading("Page not found")
        self.script("resumeReads()")

    def sign_in(self, token):
        self.driver.get(self.url)
        self.write("Access token", token)
        self.press("Sign in")
        self.arrived()

    def complaints(self):
        """What the browser has found wrong since the last call."""
        return [entry["message"] for entry in self.driver.get_log("browser")]
