# SPDX-License-Identifier: Apache-2.0
"""Checks that each field of the scheduler's structs is written by one module.

That module is the one which defines the struct, unless the struct's comment has a sentence such as
"queue/health writes `a` and `b`." or "queue/health writes the fields."
The check sees assignments and changes of lists, and finds a variable's type in its last declaration.
It does not follow a pointer to a single field, or the result of a call.
"""
import re

from lint import tree

MODULES = ["task", "order", "ready", "backlog", "consumer", "health", "redelivery", "schedule"]
STRUCT = re.compile(r"^(?:/\*\*((?:(?!\*/).)*)\*/\n)?struct (\w+) \{(.*?)^\}", re.S | re.M)
FIELD = r"(?<![\w.>])(\w+(?:(?:->|\.)\w+|\[[^]]*\])+)"
WRITE = re.compile(rf"{FIELD}\s*(?:(?:[-+*/|&^]|<<|>>)?=(?!=)|\+\+|--)"
                   rf"|(?:\+\+|--|rp_list_(?:push|pop|splice)\w*\(\s*&){FIELD}")


class Struct:
    def __init__(self, path, comment, body):
        self.module = path.parent.name
        self.body = tree.without_comments(body)
        self.default_writer = self.module
        self.writers = {}
        for module, fields in re.findall(r"queue/(\w+)[\s*]+writes([^.]*)", comment):
            self.writers |= dict.fromkeys(re.findall(r"`(\w+)`", fields), module)
            if "`" not in fields:
                self.default_writer = module


structs = {name: Struct(path, comment, body) for path in tree.folder_files("queue", "*.h")
           for comment, name, body in STRUCT.findall(path.read_text())}


def struct_of(name, text):
    """Returns the Struct with which `text` last declares a variable or a field, or None."""
    types = re.findall(rf"struct (\w+)\s+(?:\*?\w+, )*\**{name}\b", text)
    return structs.get(types[-1]) if types else None


def writer_of(expression, text_before):
    """Returns the module that may write an expression such as `e->run->count`, or None if any may."""
    variable, *fields = re.findall(r"\w+", re.sub(r"\[.*?\]", "", expression))
    struct = struct_of(variable, text_before)
    writer = None
    for field in fields:
        if not struct:
            break
        if struct.module in MODULES:
            writer = struct.writers.get(field, struct.default_writer)
        elif struct is structs["state"]:
            writer = None
        struct = struct_of(field, struct.body)
    return writer


def faults(path, text):
    for write in WRITE.finditer(text):
        expression = write[1] or write[2]
        writer = writer_of(expression, text[:write.start()]) if "->" in expression else None
        if writer and writer != path.parent.name:
            line = text.count("\n", 0, write.start()) + 1
            yield f"{tree.name(path)}:{line}: only queue/{writer} may write {expression}"


def test_each_field_has_one_writer():
    paths = [path for path in tree.files("*.c", "*.h", under=["lib/queue", "lib/durable"])]
    found = [fault for path in paths for fault in faults(path, tree.without_comments(path.read_text()))]
    assert not found, "\n".join(found)


def test_a_foreign_write_is_found():
    text = "void f(struct entry *e) { e->run->consumer->unacked++; }"
    assert list(faults(tree.LIB / "queue/dispatch/ack.c", text))
    assert not list(faults(tree.LIB / "queue/consumer/run.c", text))
