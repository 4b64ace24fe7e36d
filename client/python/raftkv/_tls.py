"""Certificates that are renewed while the program runs, and the reasons for which a handshake fails."""

import os
import ssl
from contextlib import suppress

File = str | os.PathLike[str]

_REFUSED = "the server refuses the local certificate: its log names the cause"
# The keys are OpenSSL's names for the alerts that a server sends.
_ADVICE = {
    "TLSV13_ALERT_CERTIFICATE_REQUIRED": (
        "the server requires a client certificate: set tls_cert and tls_key (KVCTL_TLS_CERT and KVCTL_TLS_KEY); "
        "a token alone needs a server with --tls-client-certificates optional"
    ),
    "ALERT_CERTIFICATE_EXPIRED": "the local certificate has expired: renew it",
    "ALERT_CERTIFICATE_REVOKED": "the local certificate has been revoked: issue a new one",
    "ALERT_UNKNOWN_CA": "the server does not trust the authority of the local certificate: use one of its authority",
    "ALERT_BAD_CERTIFICATE": _REFUSED,
    "ALERT_CERTIFICATE_UNKNOWN": _REFUSED,
    "ALERT_UNSUPPORTED_CERTIFICATE": _REFUSED,
    "ALERT_DECRYPT_ERROR": _REFUSED,
    "ALERT_ACCESS_DENIED": _REFUSED,
}


def distrust_of(error: OSError) -> str | None:
    """Returns the cause and its cure if one side has refused the other's certificate.

    In TLS 1.3 the client finishes its handshake first, so the server's refusal arrives in place of the first answer.
    The server has then not read the request.
    """
    if isinstance(error, ssl.SSLCertVerificationError):
        return f"{error}; check tls_ca (KVCTL_TLS_CA) and the host name"
    reason = getattr(error, "reason", None) or ""
    return next((f"TLS failed: {advice}" for alert, advice in _ADVICE.items() if reason.endswith(alert)), None)


class Tls:
    """The TLS context for the present contents of the files. Without `ca`, it trusts the system's authorities."""

    def __init__(self, ca: File | None, cert: File | None, key: File | None) -> None:
        self._ca, self._cert, self._key = (os.path.abspath(file) if file else None for file in (ca, cert, key))
        self.has_certificate = bool(cert)
        self._loaded = self._versions(), self._load()

    def context(self) -> ssl.SSLContext:
        """While the files are unusable, such as between the new certificate and its key, the last context stays."""
        if (versions := self._versions()) != self._loaded[0]:
            with suppress(ValueError):
                self._loaded = versions, self._load()
        return self._loaded[1]

    def _versions(self) -> list[tuple[int, int, int]]:
        try:
            files = [os.stat(file) for file in (self._ca, self._cert, self._key) if file]
        except OSError:
            return []
        return [(file.st_ino, file.st_ctime_ns, file.st_size) for file in files]

    def _load(self) -> ssl.SSLContext:
        setting = "tls_ca (KVCTL_TLS_CA)"
        try:
            context = ssl.create_default_context(cafile=self._ca)
            setting = "tls_cert or tls_key (KVCTL_TLS_CERT, KVCTL_TLS_KEY)"
            if self._cert:
                context.load_cert_chain(self._cert, self._key)
        except OSError as error:
            raise ValueError(f"{setting} does not name a usable PEM file: {error.strerror}") from None
        return context
