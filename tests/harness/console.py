"""Drives the web console in Debian's Chromium."""

import os
import shutil
from collections.abc import Callable
from typing import Self, TypeVar

from selenium import webdriver
from selenium.common.exceptions import StaleElementReferenceException, TimeoutException
from selenium.webdriver.chrome.service import Service
from selenium.webdriver.common.by import By
from selenium.webdriver.support.ui import WebDriverWait

DEADLINE_SECONDS = 60
PASSWORD = "pencil"

T = TypeVar("T")


class Console:
    """A browser on the console of one node."""

    def __init__(self, url: str) -> None:
        options = webdriver.ChromeOptions()
        options.binary_location = shutil.which("chromium") or shutil.which("chromium-browser")
        for flag in (
            "--headless=new",
            "--window-size=1440,900",
            "--no-proxy-server",
            "--disable-dev-shm-usage",
            "--disable-gpu",
        ):
            options.add_argument(flag)
        if os.geteuid() == 0:
            options.add_argument("--no-sandbox")  # Chromium's sandbox refuses to run as root.
        options.set_capability("goog:loggingPrefs", {"browser": "SEVERE"})
        # The certificate of a test cluster comes from an authority of its own.
        options.accept_insecure_certs = True
        self.url = url
        self.driver = webdriver.Chrome(service=Service(shutil.which("chromedriver")), options=options)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.driver.quit()

    def count(self, selector: str) -> int:
        return len(self.driver.find_elements(By.CSS_SELECTOR, selector))

    def text(self, selector: str) -> str:
        return self.driver.execute_script("return document.querySelector(arguments[0])?.innerText ?? ''", selector)

    def until(self, what: str, condition: Callable[[], T]) -> T:
        wait = WebDriverWait(self.driver, DEADLINE_SECONDS, 0.2, [StaleElementReferenceException])
        try:
            return wait.until(lambda _: condition())
        except TimeoutException:
            raise AssertionError(
                f"{what}: not within {DEADLINE_SECONDS} s. The page says:\n{self.text('body')}"
            ) from None

    def expect(self, selector: str, text: str) -> None:
        self.until(f"{selector} shows {text!r}", lambda: text in self.text(selector))

    def click(self, label: str, within: str = "//*") -> None:
        """Clicks a button or a link. `within` is an XPath."""
        path = f"{within}//*[(self::button or self::a) and text()='{label}']"
        self.until(f"{label} is clicked", lambda: self.driver.find_element(By.XPATH, path).click() or True)

    def log_in(self, user: str = "postgres", password: str = PASSWORD) -> None:
        self.driver.get(self.url)
        self.until("the login form", lambda: self.driver.find_element(By.NAME, "user")).send_keys(user)
        self.driver.find_element(By.NAME, "password").send_keys(password)
        self.click("Log in")

    def check_log(self) -> None:
        """Fails after an exception in a script or a violation of the content security policy.

        Refused requests are expected.
        """
        errors = [entry for entry in self.driver.get_log("browser") if entry["source"] != "network"]
        assert not errors, errors
