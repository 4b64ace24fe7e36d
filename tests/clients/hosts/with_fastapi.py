import os
from contextlib import asynccontextmanager

from fastapi import FastAPI, Request
from raftkv import AsyncClient, Prefix

PREFIX = os.environ["PREFIX"]


@asynccontextmanager
async def lifespan(app):
    async with AsyncClient(timeout=60) as client:
        yield {"client": client, "settings": await client.mirror(Prefix(f"{PREFIX}settings/"))}


app = FastAPI(lifespan=lifespan)


@app.get("/")
async def work(request: Request):
    client, settings = request.state.client, request.state.settings
    async with client.lock(f"{PREFIX}lock", ttl=30) as lock:
        number = await client.get_json(f"{PREFIX}number", 0) + 1
        await client.set_json(f"{PREFIX}number", number, guard=lock.token)
    return {"number": number, "colour": settings.get_json(f"{PREFIX}settings/colour"), "process": os.getpid()}
