"""A browser with the console open, as somebody uses it: by the words on buttons, fields and headings."""

import os
import shutil
import time

from selenium import webdriver
from selenium.common.exceptions import StaleElementReferenceException
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys

# Long enough for the slowest machine; nothing takes so long unless it is broken.
PATIENCE_S = 60

# Chromium looks for its maker's servers otherwise.
FLAGS = (
    "--headless --disable-gpu --disable-quic --no-first-run --disable-background-networking --disable-component-update "
    "--disable-sync"
)

VISIBLE = "return [...document.querySelectorAll(arguments[0])].filter((each) => each.checkVisibility())"


class Browser:
    """Ends with its `with`."""

    def __init__(self, url, language="en", width=1280):
        options = webdriver.ChromeOptions()
        options.binary_location = shutil.which("chromium") or shutil.which("google-chrome")
        # The node has made its certificate itself.
        options.accept_insecure_certs = True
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

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.driver.quit()

    def wait(self, condition, what):
        """The first result that is not empty."""
        end = time.monotonic() + PATIENCE_S
        while time.monotonic() < end:
            try:
                if found := condition():
                    return found
            except StaleElementReferenceException:
                pass
        raise AssertionError(f"no {what}; the page says:\n{self.text()}\n{self.complaints()}")

    def text(self):
        return self.driver.find_element(By.TAG_NAME, "body").text

    def script(self, code, *arguments):
        return self.driver.execute_script(code, *arguments)

    def visible(self, selector):
        return self.script(VISIBLE, selector)

    def says(self, text):
        self.wait(lambda: text in self.text(), f"text {text!r}")

    def named(self, selector, name):
        """The last one of that name: those of a dialog come behind those of the page."""
        named = lambda: [each for each in self.visible(selector) if each.accessible_name == name]
        return self.wait(named, f"{selector} {name!r}")[-1]

    def all_named(self):
        """Whether whatever can be used has a name for those who cannot see it."""
        return all(each.accessible_name for each in self.visible("button, a, input, select, textarea, summary"))

    def press(self, name):
        self.named("button, a, summary", name).click()

    def write(self, label, text):
        field = self.named("input, textarea, select", label)
        field.send_keys(Keys.CONTROL, "a")
        field.send_keys(text)

    def heading(self, text):
        self.wait(lambda: [each for each in self.visible("h1") if each.text == text], f"heading {text!r}")

    def open(self, path=""):
        """Goes to a page by its address, and waits until it is there."""
        self.driver.get(f"{self.url}/#/{path}")
        self.arrived()

    def arrived(self):
        ready = "return Boolean(document.querySelector('main h1') && !document.querySelector('main[aria-busy]'))"
        self.wait(lambda: self.script(ready), "page")

    def sign_in(self, token):
        self.driver.get(self.url)
        self.write("Access token", token)
        self.press("Sign in")
        self.arrived()

    def complaints(self):
        """What the browser has found wrong since the last call."""
        return [entry["message"] for entry in self.driver.get_log("browser")]
