"""Clicks on a page that keeps redrawing. Takes the same arguments and plan as cases.py."""

import json
import sys

from browser import Browser

# Makes every poll of the Cluster page change a node's card, and records the polls and the pressed element.
# A single node has a button only while it drains.
WATCH = """
const original = window.fetch;
Object.assign(window, { polls: 0, reading: 0, readAt: 0 });
window.fetch = async (url, options) => {
  if (!/^\\/rookery\\/v1\\/(cluster|nodes\\/[^/]+)(\\?|$)/.test(url)) return original(url, options);
  window.reading += 1;
  const answer = await (await original(url, options)).json();
  if (answer.nodes) Object.assign(answer.nodes[0], { state: 'draining', connections: ++window.polls });
  window.reading -= 1;
  window.readAt = performance.now();
  return Response.json(answer);
};
addEventListener('mousedown', (event) => { window.pressed = event.target; window.pollsAtPress = window.polls; });"""

HAS_POLLED = "return polls > pollsAtPress && reading === 0 && performance.now() - readAt > 500"

BUTTON_POSITION = """
const button = document.querySelector('.nodes button');
button.scrollIntoView({ block: 'center' });
const { x, y, width, height } = button.getBoundingClientRect();
return { x: x + width / 2, y: y + height / 2 };"""

# The limit of one second would end a press before the next poll.
STRETCH_LIMIT = """
const original = window.setTimeout;
window.setTimeout = (action, delay) => original(action, delay === 1000 ? 60000 : delay);"""


def held_button(plan):
    """A redraw between the press and the release of a button lost the click."""
    with Browser(plan["url"]) as browser:
        browser.sign_in(plan["token"])
        browser.open("cluster")
        browser.script(WATCH)
        browser.wait(lambda: browser.visible(".nodes button"), "button")

        def mouse(kind, position):
            event = {"type": kind, "button": "left", "clickCount": 1}
            browser.driver.execute_cdp_cmd("Input.dispatchMouseEvent", event | position)

        def press_button():
            position = browser.script(BUTTON_POSITION)
            mouse("mousePressed", position)
            if browser.script("return Boolean(pressed.closest('.nodes button'))"):
                return position
            # The card has grown since the position was read.
            mouse("mouseReleased", position)
            return None

        position = browser.wait(press_button, "press")
        browser.wait(lambda: browser.script("return !pressed.isConnected"), "redraw during a long press")
        mouse("mouseReleased", position)
        assert not browser.visible("dialog")

        browser.script(STRETCH_LIMIT)
        position = browser.wait(press_button, "press")
        browser.wait(lambda: browser.script(HAS_POLLED), "poll")
        assert browser.script("return pressed.isConnected"), "the button was replaced while it was pressed"
        mouse("mouseReleased", position)
        browser.wait(lambda: browser.visible("dialog"), "dialog")
        browser.wait(lambda: browser.script("return !pressed.isConnected"), "redraw after the click")
        assert not (logged := browser.complaints()), logged


{"held_button": held_button}[sys.argv[1]](json.load(sys.stdin))
