"""TLS, logins and settings."""

from base64 import b64encode
from typing import Any

from cluster import kvctl, until
from remote import Driver, fails
from trial import OVER_HTTP, Scenario, Trial

PASSWORD = "right: pässword"


@Scenario(cluster="secure")
async def certificates_passwords_and_tokens_log_in(t: Trial) -> None:
    async def add_users() -> None:
        await t.cluster.kvctl("user", "add", "alice", "--role", "root", input=PASSWORD)
        await t.cluster.kvctl("auth", "setup", input="password of root")
        await kvctl("certificate", "client", "stranger", "--directory", files / "foreign")

    async def log_in(**login: Any) -> Any:
        return await (await t.connect(**(settings | login))).get(key=t.key("a"))

    async def distrust_is_named() -> bool:
        error = await fails(log_in(tls_ca=str(files / "foreign/ca.pem"), timeout=4), "Unavailable")
        return "certificate" in error.message

    async def issue(name: str) -> str:
        return (await t.cluster.kvctl("token", "issue", "alice", "--name", f"{t.name}-{name}")).strip()

    files = t.cluster.directory
    settings = {"endpoints": t.cluster.urls, "tls_ca": str(files / "ca.pem")}
    await t.together(add_users)
    await log_in(tls_cert=str(files / "alice.pem"), tls_key=str(files / "alice.key"))
    await log_in(user="alice", password=PASSWORD)
    await fails(log_in(), "AccessDenied")
    error = await fails(log_in(user="alice", password="wrong-secret"), "AccessDenied")
    assert "wrong-secret" not in error.message and b64encode(b"alice:wrong-secret").decode() not in error.message
    await until(distrust_is_named)

    old, new, file = await issue("old"), await issue("new"), files / f"{t.name}.token"
    file.write_bytes(f"{old}\r\n".encode())
    client = await t.connect(**settings, token_file=str(file))
    await (watch := client.watch(prefix=t.prefix, start_revision=await client.set(key=t.key("a"), value="old")))
    assert await watch.batch() == [[t.key("a"), "old"]]
    file.write_text(new)
    await t.cluster.kvctl("token", "revoke", f"{t.name}-old")
    await client.set(key=t.key("a"), value="new")
    assert await watch.batch() == [[t.key("a"), "new"]]
    assert old not in (await fails(log_in(token=old), "AccessDenied")).message

    if t.language in OVER_HTTP:
        variables = {"KVCTL_ENDPOINTS": t.cluster.urls[0], "KVCTL_TLS_CA": str(files / "ca.pem")}
        if t.language == "asyncio":
            file.write_text(f"{PASSWORD}\n")
            variables |= {"KVCTL_USER": "alice", "KVCTL_PASSWORD_FILE": str(file), "KVCTL_TOKEN": ""}
        else:
            variables |= {"KVCTL_TOKEN_FILE": str(file), "KVCTL_USER": "nobody"}
        await (await (await Driver.start(t.language, variables)).connect()).set(key=t.key("a"), value="")


@Scenario(OVER_HTTP)
async def invalid_settings_are_explained_without_secrets(t: Trial) -> None:
    cases: list[tuple[dict[str, Any], str]] = [
        ({"endpoints": ["localhost:7001"]}, "is no URL"),
        ({"endpoints": ["http://localhost:port"]}, "is no URL"),
        ({"endpoints": []}, "is empty"),
        ({"endpoints": ["http://localhost:8080", ""]}, "remove the extra comma"),
        ({"endpoints": ["http://alice:s3cret@localhost:8080"]}, "contains a login"),
        ({"token": "s3cret\r\nX: y"}, "invalid characters"),
        ({"token_file": "s3cret"}, "cannot be read"),
        ({"token": "s3cret", "user": "alice"}, "exclude each other"),
        ({"user": "alice"}, "no password"),
        ({"password": "s3cret"}, "no user"),
        ({"tls_ca": __file__}, "https://"),
        ({"endpoints": ["https://node.invalid"], "tls_ca": __file__}, "PEM file"),
        ({"timeout": 0}, "must be"),
    ]
    for settings, cause in cases:
        error = await fails(t.connect(**settings), "Invalid")
        assert cause in error.message and "s3cret" not in error.message, error


@Scenario(OVER_HTTP)
async def an_empty_variable_does_not_select_the_local_cluster(t: Trial) -> None:
    error = await fails((await Driver.start(t.language, {"KVCTL_ENDPOINTS": ""})).connect(), "Invalid")
    assert "the list of endpoints is empty" in error.message, error


@Scenario(OVER_HTTP)
async def the_native_endpoints_of_kvctl_get_their_exact_replacement(t: Trial) -> None:
    cases = {
        "https://node1:8080,https://node2:8080": {"KVCTL_ENDPOINTS": "node1:7001,node2:7001", "KVCTL_TLS_CA": "ca.pem"},
        "http://localhost:8081,http://db:8080,http://[::1]:2379": {"KVCTL_ENDPOINTS": "localhost:7002,db,[::1]:2379"},
    }
    for urls, variables in cases.items():
        error = await fails((await Driver.start(t.language, variables)).connect(), "Invalid")
        assert f"write KVCTL_ENDPOINTS={urls}, " in error.message, error
