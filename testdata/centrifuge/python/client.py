"""Subscribes to channels with the Centrifuge SDK for Python, and prints what happens.

../run.sh describes the output, the commands on standard input and the variables.
"""

import asyncio
import json
import os
import sys
from pathlib import Path

from centrifuge import CentrifugeError, Client, ClientEventHandler, FilterNode, SubscriptionEventHandler

PROTOBUF = bool(os.environ.get("SDK_PROTOBUF"))
TOKEN = os.environ.get("SDK_TOKEN")
DATA = os.environ.get("SDK_DATA")
FILTER = os.environ.get("SDK_FILTER")


def say(event, **about):
    print(json.dumps({"event": event, **about}), flush=True)


def read(data):
    """With Protobuf, the SDK returns bytes."""
    return json.loads(data or "null") if PROTOBUF else data


def written(text):
    """With Protobuf, the SDK needs bytes."""
    return text.encode() if PROTOBUF else json.loads(text)


async def get_token():
    return Path(TOKEN).read_text().strip()


class Connection(ClientEventHandler):
    async def on_connecting(self, ctx):
        say("connecting", code=ctx.code, reason=ctx.reason)

    async def on_connected(self, ctx):
        say("connected")

    async def on_disconnected(self, ctx):
        say("disconnected", code=ctx.code, reason=ctx.reason)

    async def on_error(self, ctx):
        say("error", code=ctx.code, reason=str(ctx.error))


class Channel(SubscriptionEventHandler):
    def __init__(self, channel):
        self.channel = channel

    async def on_subscribing(self, ctx):
        say("subscribing", channel=self.channel, code=ctx.code, reason=ctx.reason)

    async def on_subscribed(self, ctx):
        say("subscribed", channel=self.channel, wasRecovering=ctx.was_recovering, recovered=ctx.recovered)

    async def on_publication(self, ctx):
        say("publication", channel=self.channel, offset=ctx.pub.offset, data=read(ctx.pub.data), tags=ctx.pub.tags)

    async def on_unsubscribed(self, ctx):
        say("unsubscribed", channel=self.channel, code=ctx.code, reason=ctx.reason)

    async def on_error(self, ctx):
        say("error", channel=self.channel, code=ctx.code, reason=str(ctx.error))


async def obey(client, command, first="", rest=""):
    try:
        if command == "connect":
            await client.connect()
        elif command == "disconnect":
            await client.disconnect()
        elif command == "rpc":
            say("rpc", data=read((await client.rpc(first, written(rest))).data))
        elif command == "publish":
            await client.publish(first, written(rest))
            say("publish", channel=first)
        elif command == "filter":
            sub = client.get_subscription(first)
            sub.set_tags_filter(FilterNode(json.loads(rest)))
            await sub.unsubscribe()
            await sub.subscribe()
        elif command == "history":
            history = await client.history(first, limit=int(rest))
            say("history", channel=first, data=[read(pub.data) for pub in history.publications])
    except CentrifugeError as error:
        say("error", code=getattr(error, "code", 0), reason=str(error))


async def main(url, *channels):
    patience = 30  # seconds: the machine may be busy
    client = Client(url, events=Connection(), get_token=get_token if TOKEN else None, use_protobuf=PROTOBUF, timeout=patience)
    for channel in channels:
        data = written(DATA) if DATA else None
        tags = FilterNode(json.loads(FILTER)) if FILTER else None
        await client.new_subscription(channel, events=Channel(channel), data=data, tags_filter=tags).subscribe()
    await client.connect()

    under_way = set()
    while line := await asyncio.to_thread(sys.stdin.readline):
        task = asyncio.create_task(obey(client, *line.strip().split(" ", 2)))
        under_way.add(task)
        task.add_done_callback(under_way.discard)
    await client.disconnect()


asyncio.run(main(*sys.argv[1:]))
