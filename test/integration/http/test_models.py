# SPDX-License-Identifier: Apache-2.0
"""The file of models, and the affinity that a model can give to stock clients."""
import json

from clients.programs import DOWNLOADS
from harness.common import wait_until
from integration.http.rig import GATE, OK, Call, Script, fetch, replace_file, whole
from integration.http.test_safety import KEYS, key, write_keys

pytestmark = DOWNLOADS

CHAT = "/v1/chat/completions"


def listed(door):
    return {model.pop("id"): model for model in json.loads(fetch(door, "/v1/models").body)["data"]}


def test_models_change_while_requests_run(rig, tmp_path):
    path = tmp_path / "models"
    path.write_text("- {name: old, queue: q}\n")
    server, door = rig.server("--slots=2"), rig.door(f"--models={path}", "--model=flag=q")
    rig.server(queue="new")
    held = Script(GATE, whole())
    running = Call(door, CHAT, held.fields, '{"model": "old"}')
    server.wait_request(CHAT)
    assert fetch(door, CHAT, body='{"model": "new"}').error == (404, "NOT_FOUND")

    replace_file(path, "- {name: new, fields: {max_model_len: 4096, owned_by: acme, meta: {vision: true}}}\n")
    wait_until("the front door has the new model", lambda: list(listed(door)) == ["flag", "new"])
    assert listed(door)["new"] == {"object": "model", "created": 0, "owned_by": "acme", "max_model_len": 4096,
                                   "meta": {"vision": True}}
    assert [fetch(door, CHAT, body=json.dumps({"model": name})).status for name in ("flag", "new", "old")] == [200, 200, 404]
    url = fetch(door, CHAT, {"Prefer": "respond-async"}, '{"model": "new"}').fields["Location"]
    assert fetch(door, url, {"Prefer": "wait=60"}).result == OK
    held.open()
    assert running.reply().result == OK

    replace_file(path, "- {name: newer, qeueu: q}\n")
    door.wait_log("line 1 has the unknown field")
    path.unlink()
    door.wait_log("the file is empty or missing")
    assert door.metric("reload_failed") == 1 and list(listed(door)) == ["flag", "new"]
    replace_file(path, "[]")
    door.wait_metric("reload_failed", 0)
    assert list(listed(door)) == ["flag"]


def test_a_model_can_keep_conversations_on_their_servers(rig, tmp_path):
    def talk(door, model, first, fields=None, **members):
        """Holds a conversation of three turns, and returns how many had a new and a known affinity key."""
        nonlocal jobs, counted
        messages = [{"role": "system", "content": "Be brief."}, {"role": "user", "content": first}]
        for _ in range(3):
            assert fetch(door, CHAT, fields, json.dumps({"messages": messages, "model": model, **members})).result == OK
            messages += [{"role": "assistant", "content": "ok"}, {"role": "user", "content": "Go on."}]
        jobs += 3
        wait_until("the node has counted the jobs", lambda: rig.node.stat("by_queue_deliveries") == jobs)
        before, counted = counted, [rig.node.stat(f"by_queue_affinity_{outcome}") for outcome in ("misses", "hits")]
        return counted[0] - before[0], counted[1] - before[1]

    jobs, counted, path = 0, [0, 0], tmp_path / "models"
    path.write_text("- {name: sticky, queue: q, affinity: true}\n- {name: plain, queue: q}\n")
    rig.server("--slots=4")
    door = rig.door(f"--models={path}")
    assert talk(door, "plain", "a") == (0, 0)
    assert [talk(door, "sticky", first) for first in ("a", "b", "a")] == [(1, 2), (1, 2), (0, 3)]
    assert [talk(door, "sticky", first, prompt_cache_key="k") for first in ("a", "c")] == [(1, 2), (0, 3)]
    assert talk(door, "sticky", "a", {"Ringpost-Affinity": "own"}) == (1, 2)

    keys = [*KEYS, {"name": "carol", "queues": ["q"], "affinity": True}]
    keyed = rig.door(f"--models={path}", write_keys(tmp_path / "keys", keys))
    assert [talk(keyed, "sticky", "a", key(name)) for name in ("alice", "bob", "carol")] == [(1, 2), (0, 0), (1, 2)]
