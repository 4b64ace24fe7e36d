"""The Python library in the servers and workers of real services. Their programs are in ../hosts."""

import asyncio
import json
import os
import re
import signal
import sys
import time
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

from cluster import BINARIES, WORK, free_address, start, until
from machine import Certificate, by_name, with_name
from remote import HERE
from trial import Scenario, Trial

from scenarios.python_programs import ONCE, ROOT, output_of

GUNICORN = "-m gunicorn --bind {address} --workers 2 --timeout 120 --no-control-socket"
# gevent's manual asks for this in a program that is loaded before the fork.
EARLY_PATCH = "-m gevent.monkey --module"
HOSTS = {
    "flask_under_gunicorn_with_preload": f"{GUNICORN} --preload with_flask:app",
    "flask_under_gunicorn_with_threads": f"{GUNICORN} --threads 4 with_flask:app",
    "flask_under_gunicorn_with_preload_and_gevent": f"{GUNICORN} --preload -k gevent with_flask:app",
    "django_under_gunicorn_with_preload_and_threads": f"{GUNICORN} --preload --threads 4 with_django:app",
    "django_under_gunicorn_with_gevent": f"{GUNICORN} -k gevent with_django:app",
    "django_under_gunicorn_with_gevent_before_the_fork": (
        f"{GUNICORN.replace('-m', EARLY_PATCH)} --preload -k gevent with_django:app"
    ),
    "fastapi_under_uvicorn": "-m uvicorn --host {host} --port {port} --workers 2 with_fastapi:app",
    "a_celery_worker": "-m celery --app with_celery worker --concurrency 2 --without-mingle --without-gossip",
}
Call = Callable[[], Awaitable[dict[str, Any]]]


async def connect(address: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    async def attempt() -> Any:
        with suppress(ConnectionRefusedError):
            return await asyncio.open_connection(*address.split(":"))

    reader, writer = await until(attempt)
    return reader, writer


async def start_redis() -> str:
    host, port = (address := free_address()).split(":")
    flags = ["--bind", host, "--port", port, "--save", ""]
    await start(os.environ["REDIS_SERVER"], *flags, stdout=asyncio.subprocess.DEVNULL)
    (await connect(address))[1].close()
    return f"redis://{address}"


async def get(address: str) -> tuple[int, bytes]:
    reader, writer = await connect(address)
    writer.write(f"GET / HTTP/1.0\r\nHost: {address}\r\n\r\n".encode())
    head, _, body = (await reader.read()).partition(b"\r\n\r\n")
    writer.close()
    return int(head[9:12]), body


async def survives_its_certificate_and_its_node(t: Trial, call: Call, certificate: Certificate, expiry: float) -> None:
    async def round_of_calls() -> set[str]:
        results = await asyncio.gather(*(call() for _ in range(4)))
        numbers.extend(result["number"] for result in results)
        return {result["colour"] for result in results}

    async def all_see(colour: str) -> bool:
        return await round_of_calls() == {colour}

    numbers: list[int] = []
    assert await all_see("red")
    await certificate.issue()
    await asyncio.sleep(expiry - time.time())
    t.proxy.stall(0)
    t.proxy.balanced = [1, 2]
    await t.cluster.kvctl("set", t.key("settings/colour"), '"green"')
    await until(lambda: all_see("green"))
    assert sorted(numbers) == list(range(1, len(numbers) + 1))


async def run_in_host(t: Trial, command: str) -> None:
    async def over_http() -> Any:
        status, body = await get(address)
        assert status == 200, body
        return json.loads(body)

    async def as_task() -> Any:
        sender = await start(sys.executable, "-S", "with_celery.py", cwd=HERE / "hosts", variables=variables)
        return json.loads((await sender.communicate())[0])

    (directory := WORK / t.name).mkdir()
    await t.cluster.kvctl("set", t.key("settings/colour"), '"red"')
    certificate, address = Certificate(t.cluster, t.name), free_address()
    expiry = await certificate.issue(seconds=30)
    t.proxy.balanced = [0]
    variables = with_name(1) | {f"KVCTL_{name.upper()}": file for name, file in certificate.settings.items()}
    variables |= {"KVCTL_ENDPOINTS": by_name(await t.proxy.balancer(), "https"), "PREFIX": t.prefix}
    if is_worker := "celery" in command:
        variables["REDIS_URL"] = await start_redis()
    arguments = command.format(address=address, host=address.split(":")[0], port=address.split(":")[1]).split()
    with open(directory / "log", "w") as log:
        streams = {"cwd": HERE / "hosts", "stdout": log, "stderr": log, "start_new_session": True}
        host = await start(sys.executable, "-S", *arguments, variables=variables, **streams)
    try:
        await survives_its_certificate_and_its_node(t, as_task if is_worker else over_http, certificate, expiry)
        host.terminate()
        await host.wait()
    finally:
        with suppress(ProcessLookupError):
            os.killpg(host.pid, signal.SIGKILL)
    assert "Traceback" not in (output := (directory / "log").read_text()), output


def add_scenario(name: str, command: str) -> None:
    async def run(t: Trial) -> None:
        await run_in_host(t, command)

    run.__name__ = name
    Scenario(ONCE, cluster="mutual", tries=2, is_host=True)(run)


for name, command in HOSTS.items():
    add_scenario(name, command)


@Scenario(ONCE, is_host=True)
async def the_service_of_the_python_guide_passes_its_tests(t: Trial) -> None:
    service = ROOT / "client/examples/flask_service"
    blocks = re.findall("```python\n(.*?)```", (ROOT / "docs/applications/python-services.md").read_text(), re.DOTALL)
    for file in ("shop.py", "test_shop.py"):
        assert (service / file).read_text() in blocks, f"the guide differs from {file}"
    await output_of(t, "-m", "pytest", "-pno:cacheprovider", service, PATH=f"{BINARIES}:{os.environ['PATH']}")
