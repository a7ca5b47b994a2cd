"""Makes the calls of calls.json with the official Python client, once for each line of its input.

Its arguments are a server's command, or a URL and a token.
"""

import asyncio
import json
import sys
from pathlib import Path

import httpx2
from mcp import Client, StdioServerParameters
from mcp.client.streamable_http import streamable_http_client


def connect(first: str, rest: list[str]) -> Client:
    if not first.startswith("http"):
        return Client(StdioServerParameters(command=first, args=rest))
    http = httpx2.AsyncClient(headers={"Authorization": f"Bearer {rest[0]}"}, timeout=300, trust_env=False)
    return Client(streamable_http_client(first, http_client=http))


async def main() -> None:
    calls = json.loads(Path(__file__).with_name("calls.json").read_text())
    async with connect(sys.argv[1], sys.argv[2:]) as client:
        tools = (await client.list_tools()).tools
        assert {tool.name for tool in tools} == {call[0] for call in calls}
        for tool in tools:
            assert tool.output_schema and tool.annotations, tool
            assert tool.annotations.read_only_hint == (tool.name != "insert"), tool
        while await asyncio.to_thread(sys.stdin.readline):
            for name, arguments, wanted in calls:
                result = await client.call_tool(name, arguments)
                assert wanted in json.dumps(result.structured_content, separators=(",", ":")), (name, arguments, result)
            print("passed", flush=True)


asyncio.run(main())
