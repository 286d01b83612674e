"""Reads the environment, and optionally the file `backend.env`, which `ciqadamq init --backend URL` writes."""

import os
import shlex
import ssl
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from standardwebhooks.webhooks import EmptyWebhookSecretError, Webhook

from secret import Secret, Value


class SettingsError(Exception):
    """The text names the setting, and never has a secret."""


@dataclass(frozen=True)
class Settings:
    api_urls: list[str]
    api_token: Secret[str]
    tls: ssl.SSLContext
    ws_urls: list[str]
    backend_url: str
    webhooks: Secret[Webhook]
    database: Path
    backups: Path | None
    is_behind_proxy: bool
    # `cell_settings.py` reads these two. They are empty on a site of one cluster.
    cells: str
    sign_up_cells: str


def load(path: Path | None) -> Settings:
    """A variable of the environment overrides the file."""
    return parse_variables((read_variables(path) if path else {}) | dict(os.environ), path)


def parse_variables(values: dict[str, str], path: Path | None) -> Settings:
    def required(name: str) -> str:
        value = values.get(name)
        if not value:
            raise SettingsError(f"{path or 'the environment'} does not set {name}")
        if not (value.isascii() and value.isprintable()):
            raise SettingsError(f"{name} has a character that is not printable ASCII")
        return value

    def urls(name: str, scheme: str) -> list[str]:
        found = [url.strip().rstrip("/") for url in required(name).split(",")]
        if not all(is_url(url, scheme) for url in found):
            raise SettingsError(f"each URL in {name} must look like {scheme}://HOST:PORT or {scheme}s://HOST:PORT")
        return found

    def secret(name: str, parse: Callable[[str], list[Value]]) -> Secret[Value]:
        file = values.get(f"{name}_FILE")
        try:
            return Secret(Path(file) if file else required(name), parse)
        except OSError as error:
            raise SettingsError(f"{name}_FILE: cannot read {file}: {error.strerror}") from error
        except ValueError as error:
            raise SettingsError(f"{file or name} {error}") from error

    behind_proxy = values.get("CHAT_BEHIND_PROXY") or "false"
    if behind_proxy not in ("true", "false"):
        raise SettingsError("CHAT_BEHIND_PROXY must be true or false")

    return Settings(
        api_urls=urls("CIQADAMQ_API_URLS", "http"),
        api_token=secret("CIQADAMQ_API_TOKEN", parse_token),
        tls=tls_context(values.get("CIQADAMQ_CA_FILE")),
        ws_urls=urls("CIQADAMQ_WS_URLS", "ws"),
        backend_url=urls("CIQADAMQ_BACKEND_URL", "http")[0],
        webhooks=secret("CIQADAMQ_WEBHOOK_SECRET", parse_signing_secrets),
        database=Path(values.get("CHAT_DATABASE") or (path.with_name("chat.db") if path else "chat.db")),
        backups=Path(values["CHAT_BACKUPS"]) if values.get("CHAT_BACKUPS") else None,
        is_behind_proxy=behind_proxy == "true",
        cells=values.get("CHAT_CELLS", ""),
        sign_up_cells=values.get("CHAT_SIGN_UP_CELLS", ""),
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


def parse_token(text: str) -> list[str]:
    token = text.strip()
    if not (token and token.isascii() and token.isprintable()):
        raise ValueError("must be one line of printable ASCII")
    return [token]


def parse_signing_secrets(text: str) -> list[Webhook]:
    """The secret has two values during its rotation."""
    try:
        return [Webhook(value) for value in text.split() or [""]]
    except (ValueError, EmptyWebhookSecretError) as error:
        raise ValueError("must be whsec_ and a key in base64") from error
