"""Drives Debian's Chromium by the WebDriver protocol (https://www.w3.org/TR/webdriver2/), as a user would."""

import base64
import json
import subprocess
from contextlib import contextmanager

import requests

from node import free_port, until

ELEMENT = "element-6066-11e4-a52e-4f735466cecf"


@contextmanager
def browser(width=1280, height=900, trusts=None):
    """A browser without a window; its errors must have been looked at, or there are none. It accepts the certificate
    whose public key has the digest `trusts`."""
    port = free_port()
    driver = subprocess.Popen(["chromedriver", f"--port={port}", "--log-level=SEVERE"], stdin=subprocess.DEVNULL,
                              stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
    page = None
    try:
        until(lambda: is_up(port), "chromedriver answers", 20)
        page = Browser(f"http://127.0.0.1:{port}", width, height, trusts)
        yield page
        assert page.errors() == []
    finally:
        if page:
            page.close()
        driver.kill()
        driver.wait()


def is_up(port):
    try:
        return requests.get(f"http://127.0.0.1:{port}/status", timeout=5).json()["value"]["ready"]
    except requests.ConnectionError:
        return False


class Browser:
    def __init__(self, url, width, height, trusts=None):
        arguments = ["--headless=new", "--no-sandbox", "--disable-gpu", "--disable-dev-shm-usage",
                     "--force-prefers-reduced-motion", f"--window-size={width},{height}"]
        if trusts:
            arguments.append(f"--ignore-certificate-errors-spki-list={trusts}")
        wanted = {"browserName": "chrome", "goog:chromeOptions": {"args": arguments},
                  "goog:loggingPrefs": {"browser": "ALL"}, "acceptInsecureCerts": True}
        self._session = requests.Session()
        self._url = url
        answer = self._call("POST", "/session", {"capabilities": {"alwaysMatch": wanted}})
        self._url = f"{url}/session/{answer['sessionId']}"

    def _call(self, method, path, body=None):
        answer = self._session.request(method, self._url + path, json=body, timeout=60).json()["value"]
        assert not (isinstance(answer, dict) and "error" in answer), f"{answer['error']}: {answer['message']}"
        return answer

    def close(self):
        self._call("DELETE", "")

    def open(self, url):
        self._call("POST", "/url", {"url": url})

    def new_tab(self, kind="tab"):
        """Opens a tab or a window, switches to it, and returns its handle."""
        handle = self._call("POST", "/window/new", {"type": kind})["handle"]
        self.switch_to(handle)
        return handle

    def switch_to(self, handle):
        self._call("POST", "/window", {"handle": handle})

    def run(self, script, *arguments):
        """What a function's body returns in the page."""
        return self._call("POST", "/execute/sync", {"script": script, "args": arguments})

    def text(self, selector):
        """What a user can read in an element."""
        return self.run("""const element = document.querySelector(arguments[0]);
                           return element.innerText ?? element.textContent""", selector)

    def find(self, selector):
        """The first element of a CSS selector that can be seen; waits for it."""
        script = "return [...document.querySelectorAll(arguments[0])].find((element) => element.checkVisibility())"
        return until(lambda: self.run(script, selector), f"{selector} is shown", 20)[ELEMENT]

    def click(self, selector):
        self._call("POST", f"/element/{self.find(selector)}/click", {})

    def type(self, selector, text):
        """Replaces what a field has."""
        element = self.find(selector)
        self._call("POST", f"/element/{element}/clear", {})
        self._call("POST", f"/element/{element}/value", {"text": text})

    def errors(self):
        """Errors since the last call, such as those of scripts and what the page's policy forbids."""
        entries = self._call("POST", "/se/log", {"type": "browser"})
        return [entry["message"] for entry in entries if entry["level"] == "SEVERE"]

    def save(self, path):
        """Keeps a picture of what can be seen."""
        path.write_bytes(base64.b64decode(self._call("GET", "/screenshot")))


def quoted(text):
    """A text as CSS writes it in an attribute selector."""
    return json.dumps(text, ensure_ascii=False)
