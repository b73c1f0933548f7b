"""Reads an event stream of the node at argv[1] with common libraries, and prints what each got."""

import json
import sys
from collections.abc import Iterable

import httpx
import httpx_sse
import requests
import sseclient


def first_city(events: Iterable[str]) -> str:
    """Parses every event up to the first record, so an empty one raises an error."""
    return next(str(m["data"]["city"]) for m in map(json.loads, events) if m["op"] == "msg")


node = sys.argv[1]
url = f"{node}/sse?subject=/weather/*&history=2"
for city in ("Köln", "Łódź"):
    body = json.dumps({"city": city}, ensure_ascii=False).encode()
    requests.post(f"{node}/publish?subject=/weather/1&ack=replicated", data=body).raise_for_status()

lines = requests.get(url, stream=True).iter_lines(decode_unicode=True)
print("requests", first_city(line[5:] for line in lines if line.startswith("data:")))

stream = sseclient.SSEClient(url)
print("sseclient", first_city(event.data for event in stream))
print("resumed", first_city(event.data for event in sseclient.SSEClient(url, last_id=stream.last_id)))

with httpx.Client(timeout=None) as client, httpx_sse.connect_sse(client, "GET", url) as source:
    print("httpx-sse", first_city(event.data for event in source.iter_sse()))

print("history", json.loads(requests.get(f"{node}/history?subject=/weather/*").text)[0]["data"]["city"])
