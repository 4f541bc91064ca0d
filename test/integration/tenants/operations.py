# SPDX-License-Identifier: Apache-2.0
"""Lists the operations of all protocols from the sources, so that a new operation cannot escape the attacks."""
import re

from harness import build


def found(pattern, path):
    matches = re.findall(pattern, (build.ROOT / path).read_text(), re.M)
    assert matches, f"{path} no longer has {pattern}"
    return matches


def grpc_methods():
    for path in sorted((build.ROOT / "proto").rglob("*.proto")):
        names = {}
        for kind, name in re.findall(r"^\s*(package|service|rpc) ([\w.]+)", path.read_text(), re.M):
            names[kind] = name
            if kind == "rpc":
                yield f"/{names['package']}.{names['service']}/{name}"


GRPC_METHODS = list(grpc_methods())
GATEWAY_PATHS = ["/v3/auth/authenticate",
                 *(f"/v3/{path}" for path in found(r'^\t\{"([a-z/-]+)", "\w+\.\w+/', "lib/api/gateway/gateway.c")),
                 *(f"/ui/api/{method.rpartition('/')[2]}" for method in GRPC_METHODS if ".Admin/" in method)]
PAGES = ["/metrics", "/health", "/livez", "/readyz", "/version", *found(r'^\t\{"(/ui[\w./]*)"', "lib/node/admin/status_page.c")]
NATS_VERBS = sorted(set(found(r'is_verb\(verb, SPAN\("(\w+)"', "lib/modules/nats/protocol/parser.c")))
# Each API request, with the number of names that follow it in the subject.
API_REQUESTS = {**{name: int(count) for name, count in found(r'^\t\{"([A-Z.]+)", "\w+", (\d)', "lib/modules/nats/jetstream/api.c")},
                **{name: 1 for name in found(r'"([A-Z.]+\.(?:GET|DELETE))\."', "lib/modules/nats/jetstream/message.c")},
                "CONSUMER.MSG.NEXT": 2}
ACKS = ["+ACK", "+NXT", "-NAK", "+WPI", "+TERM"]
SESSION_COMMANDS = sorted({"open", "close", *(verb for name in ("job_request", "worker_verbs") for verb in
                                              found(r'equal\(verb, SPAN\("(\w+)"', f"lib/modules/nats/jobs/{name}.c"))})
TASK_VERBS = found(r'equal\(verb, SPAN\("([A-Z]+)"', "lib/modules/nats/jobs/task.c")
SHM_REQUESTS = re.findall(r"^\tSHM_(\w+)", found(r"enum shm_request_type \{([^}]*)", "lib/sdk/c/layout.h")[0], re.M)


def missing(sent):
    """Returns the operations that do not occur in `sent`, which has the first bytes of operations."""
    text = b"\n".join(sent)
    wanted = [*GRPC_METHODS, *(f"POST {path} " for path in GATEWAY_PATHS), *(f"GET {path} " for path in PAGES),
              *(f"\n{verb}" for verb in NATS_VERBS), *(f"PUB $JS.API.{name}" for name in API_REQUESTS),
              *(f"\r\n{ack}" for ack in ACKS), "PUB $RP.PUB.", "PUB $RP.JOB.", "SUB $RP.JOB.",
              *(f"PUB $RP.C.1.{verb}" for verb in SESSION_COMMANDS),
              *(f"shm request {number}." for number in range(1, len(SHM_REQUESTS) + 1))]
    return [operation for operation in wanted if operation.encode() not in b"\n" + text]
