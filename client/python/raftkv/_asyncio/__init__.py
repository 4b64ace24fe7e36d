"""The asyncio interface. Its modules, except `runtime`, are also the source of those in `_blocking`."""
