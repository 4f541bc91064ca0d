# SPDX-License-Identifier: Apache-2.0
"""The workers and requesters of docs/reference/nats-jobs.md and proto/sessions.md, at the level of the protocol."""
import json
import uuid

from harness.nats_wire import Client, frame, header_block


def headers_of(message):
    return dict(line.split(": ", 1) for line in message.headers.decode().split("\r\n")[1:] if line)


def outcome(client, sid):
    """Returns the payload of a reply, or its error as "CODE: REASON"."""
    reply = client.take(sid)
    h = headers_of(reply)
    return f"{h['Nats-Service-Error-Code']}: {h['Nats-Service-Error']}" if h else reply.data


def call(client, subject, data=b"", headers=None):
    return outcome(client, client.start(subject, data, headers))


class Worker(Client):
    """A subscriber in a queue group."""

    def __init__(self, address, queue, **options):
        super().__init__(address, **options)
        self.subscribe(f"$RP.JOB.{queue}", "workers", "w")

    def job(self):
        return self.take("w")

    def reply(self, job, data=b"", headers=None):
        self.send(frame(job.reply, data, headers=header_block(headers)))
        self.flush()


class Session(Client):
    """A connection with one session of the full protocol."""

    def __init__(self, address, login=None, token=None, **options):
        super().__init__(address, **(login or {}))
        self.token = token or uuid.uuid4().hex
        self.send(b"SUB $RP.E.> e\r\n")
        self.command("open", {"token": self.token, **options})
        self.opened = self.event()
        self.inbox_name = json.loads(self.opened[1]).get("inbox") if self.opened[0] == ["open"] else None

    def command(self, subject, data=b"", headers=None):
        self.send(frame(f"$RP.C.1.{subject}", data, headers=header_block(headers)))

    def event(self, skip=("mark", "confirmed")):
        """Returns the tokens after the session's number, and the payload. A skipped mark stays unanswered."""
        while True:
            m = self.take("e")
            self.headers, tokens = headers_of(m), m.subject.split(".")[3:]
            if tokens[0] not in skip:
                return tokens, m.data

    def job(self):
        """Returns the id and the data of the next job, and notes the revision for a resume."""
        (verb, id_, event, *_), data = self.event()
        assert verb == "job", verb
        self.revision = int(event) + 1
        return id_, data


def requester(address, **options):
    return Session(address, role="requester", **options)


def worker(address, queue, **options):
    return Session(address, role="worker", queue=queue, **options)
