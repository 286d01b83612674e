"""Reads the file `backend.env`, which `ciqadamq init --backend URL` writes."""

import os
import shlex
import ssl
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit

from standardwebhooks.webhooks import EmptyWebhookSecretError, Webhook


class SettingsError(Exception):
    """The text names the setting, and never has a secret."""


@dataclass(frozen=True)
class Settings:
    api_urls: list[str]
    api_token: str = field(repr=False)
    tls: ssl.SSLContext
    ws_urls: list[str]
    backend_url: str
    webhook: Webhook
    database: Path


def load(path: Path) -> Settings:
    """A variable of the environment overrides the file."""
    values = read_variables(path) | dict(os.environ)

    def required(name: str) -> str:
        value = values.get(name)
        if not value:
            raise SettingsError(f"{path} does not set {name}")
        if not (value.isascii() and value.isprintable()):
            raise SettingsError(f"{name} has a character that is not printable ASCII")
        return value

    def urls(name: str, scheme: str) -> list[str]:
        found = [url.strip().rstrip("/") for url in required(name).split(",")]
        if not all(is_url(url, scheme) for url in found):
            raise SettingsError(f"each URL in {name} must look like {scheme}://HOST:PORT or {scheme}s://HOST:PORT")
        return found

    return Settings(
        api_urls=urls("CIQADAMQ_API_URLS", "http"),
        api_token=required("CIQADAMQ_API_TOKEN").strip(),
        tls=tls_context(values.get("CIQADAMQ_CA_FILE")),
        ws_urls=urls("CIQADAMQ_WS_URLS", "ws"),
        backend_url=urls("CIQADAMQ_BACKEND_URL", "http")[0],
        webhook=verifier(required("CIQADAMQ_WEBHOOK_SECRET")),
        database=Path(values.get("CHAT_DATABASE") or path.with_name("chat.db")),
    )


def read_variables(path: Path) -> dict[str, str]:
    try:
        text = path.read_text(encoding="utf-8-sig")
    except OSError as error:
        raise SettingsError(f"cannot read {path}: {error.strerror}; name the site's file backend.env") from error
    except UnicodeError as error:
        raise SettingsError(f"{path} is not in UTF-8") from error
    values = {}
    for number, line in enumerate(text.splitlines(), start=1):
        try:
            words = shlex.split(line.removeprefix("export "), comments=True)
            values.update(dict(word.split("=", 1) for word in words))
        except ValueError as error:
            raise SettingsError(f"{path}:{number}: write NAME=value, and quote a value that has spaces") from error
    return values


def is_url(text: str, scheme: str) -> bool:
    try:
        url = urlsplit(text)
        return url.scheme in (scheme, f"{scheme}s") and bool(url.hostname) and url.port != 0
    except ValueError:
        return False


def tls_context(ca_file: str | None) -> ssl.SSLContext:
    context = ssl.create_default_context()
    if ca_file:
        try:
            context.load_verify_locations(ca_file)
        except OSError as error:
            raise SettingsError(f"CIQADAMQ_CA_FILE: cannot load {ca_file}: {error.strerror}") from error
        # The file may hold the site's own certificate instead of its issuer's.
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    return context


def verifier(secret: str) -> Webhook:
    try:
        return Webhook(secret)
    except (ValueError, EmptyWebhookSecretError) as error:
        raise SettingsError("CIQADAMQ_WEBHOOK_SECRET must be whsec_ and a key in base64") from error
