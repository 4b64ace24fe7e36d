"""The npm package in the projects of its users, and the test nodes of the libraries for TypeScript and Rust."""

import asyncio
import json
import os
import re
import shutil
import socket
from pathlib import Path

from cluster import BINARIES, HOST, WORK, kill, kvctl, start, until
from remote import APPLICATION, HERE, Driver
from trial import Scenario, Trial

ROOT = HERE.parents[1]
TOOLS = Path(os.environ["NODE_TOOLS"])
WITH_SERVER = {"PATH": f"{BINARIES}:{os.environ['PATH']}"}


async def output_of(*command: object, cwd: Path, variables: dict[str, str] | None = None) -> str:
    process = await start(*command, cwd=cwd, variables=variables, stderr=asyncio.subprocess.STDOUT)
    output = (await process.communicate())[0].decode()
    assert process.returncode == 0, output
    return output


def express_project(t: Trial) -> Path:
    """Returns a CommonJS project with the service of the guide. It finds `raftkv` in the folder above it."""
    project = APPLICATION / t.name
    shutil.copytree(ROOT / "client/examples/express", project)
    (project / "node_modules").symlink_to(TOOLS)
    (project / "package.json").write_text("{}")
    return project


@Scenario(("typescript",))
async def the_library_suits_javascript(t: Trial) -> None:
    tests = shutil.copy(HERE / "node/library.test.js", APPLICATION)
    with socket.socket() as closed:
        closed.bind((HOST, 0))
        variables = {"KVCTL_ENDPOINTS": ",".join(t.cluster.urls), "PREFIX": t.prefix}
        variables["CLOSED_URL"] = f"http://{HOST}:{closed.getsockname()[1]}"
        await output_of("node", tests, cwd=APPLICATION, variables=variables)


@Scenario(("typescript",))
async def a_bundler_gets_es_modules(t: Trial) -> None:
    source = "import * as all from 'raftkv'; import 'raftkv/testing'; console.log('default' in all, all.Op.name)"
    command = ["node", "--conditions=module", "--input-type=module", "--eval", source]
    assert await output_of(*command, cwd=APPLICATION) == "false Op\n"


@Scenario(("typescript",), is_host=True)
async def express_runs_under_jest(t: Trial) -> None:
    project = express_project(t)
    # A busy machine can exceed Jest's usual five seconds.
    jest = [TOOLS / ".bin/jest", "--preset", "ts-jest", "--testTimeout", "120000", "--no-cache"]
    assert "2 passed, 2 total" in await output_of(*jest, cwd=project, variables=WITH_SERVER)


@Scenario(("typescript",))
async def express_follows_its_settings_and_ends_at_sigterm(t: Trial) -> None:
    async def status(method: str, path: str) -> int:
        reader, writer = await asyncio.open_connection(address["address"], address["port"])
        body = '{"name":"alice"}'
        head = f"{method} {path} HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: {len(body)}"
        writer.write(f"{head}\r\n\r\n{body}".encode())
        answer = await reader.read()
        writer.close()
        return int(answer[9:12])

    async def answers(expected: int) -> bool:
        return await status("PUT", f"/seats/{t.name}") == expected

    project = express_project(t)
    await output_of(TOOLS / ".bin/tsc", "--module", "node16", cwd=project)
    variables = {"KVCTL_ENDPOINTS": ",".join(t.cluster.urls), "PORT": "0"}
    service = await start("node", project / "build/main.js", variables=variables)
    assert service.stdout
    address = json.loads(await service.stdout.readline())
    await until(lambda: answers(409))
    await t.call("POST", "/set", {"key": "config/sales", "value": "closed"})
    await until(lambda: answers(403))
    assert await status("GET", "/readyz") == 200
    instances = f"/v1/kv?prefix=service/seats/localhost:{address['port']}"
    assert (await t.call("GET", instances))["kvs"]
    service.terminate()
    assert await service.wait() == 0
    assert not (await t.call("GET", instances))["kvs"]


@Scenario(("typescript", "rust"))
async def the_guide_on_services_prints_its_example(t: Trial) -> None:
    folder = {"typescript": "express", "rust": "service"}[t.language]
    page = (ROOT / f"docs/applications/{t.language}-services.md").read_text()
    blocks = re.findall(r"```\w+\n(.*?)```", page, re.DOTALL)
    for file in (ROOT / "client/examples" / folder).iterdir():
        assert file.read_text() in blocks, f"the guide differs from {file.name}"


@Scenario(("typescript", "rust"))
async def a_test_node_leaves_nothing_behind(t: Trial) -> None:
    async def is_removed() -> bool:
        return not any(temporary.iterdir())

    (temporary := WORK / t.name).mkdir()
    # The settings of a real node must not reach the test node.
    driver = await Driver.start(t.language, WITH_SERVER | {"TMPDIR": str(temporary), "RAFTKV_JOIN": "node2"})
    urls = [await (node := driver.send("start_node")), await driver.send("start_node")]
    for url in urls:
        assert await (await driver.connect(endpoints=[url])).increment(key="visits") == "1"
    await node.release()
    assert len(list(temporary.iterdir())) == 1
    await kill(driver.process)
    await until(is_removed)
    for url in urls:
        with socket.socket() as probe:
            assert probe.connect_ex(("127.0.0.1", int(url.rpartition(":")[2]))) != 0


@Scenario(("typescript",))
async def a_test_node_ignores_variables_and_explains_failures(t: Trial) -> None:
    source = """
import { startNode } from 'raftkv/testing';
console.log(await (await startNode()).client({ timeoutMs: 9e4 }).increment('visits'));
await startNode({ flags: ['--no-such-flag'] }).catch(error => console.log(error.message));
process.env.PATH = '';
await startNode().catch(error => console.log(error.message));"""
    variables = WITH_SERVER | {"KVCTL_TLS_CA": "missing.pem", "KVCTL_TOKEN_FILE": "missing"}
    output = await output_of("node", "--input-type=module", "--eval", source, cwd=APPLICATION, variables=variables)
    assert re.fullmatch(r"1n\n.*did not start.*no-such-flag.*is not on the PATH.*", output, re.DOTALL), output


@Scenario(("typescript",))
async def a_large_write_with_a_refused_certificate_has_a_known_outcome(t: Trial) -> None:
    files = WORK / t.name
    await kvctl("certificate", "node", "n", "--host", "127.0.0.1", "--directory", files)
    source = f"""
import {{ Client }} from 'raftkv';
import {{ startNode }} from 'raftkv/testing';
process.chdir('{files}');
const {{ url }} = await startNode({{ flags: '--tls-ca ca.pem --tls-cert n.pem --tls-key n.key'.split(' ') }});
const client = new Client({{ endpoints: url.replace('http', 'https'), tlsCa: 'ca.pem', timeoutMs: 9e4 }});
// The alert arrives during the upload. A node that closed its socket at once would destroy it in some rounds.
for (let round = 0; round < 10; round++) await client.set('a', 'x'.repeat(2e6)).catch(e => console.log(e.name));"""
    output = await output_of("node", "--input-type=module", "--eval", source, cwd=APPLICATION, variables=WITH_SERVER)
    assert output.split() == ["Unavailable"] * 10, output
