"""What the bench's Python modules see in programs of many styles."""

from __future__ import annotations

import json
import random
import sys
import unittest
from typing import Any

from harness import MODULES, Play, apply

PUTS = [{"type": "put", "key": key, "value": key.upper()} for key in "ab"]


def marks(play: Play) -> list[str]:
    """Each mark of each probe, as its source, its outcome and its values."""
    found = []
    for *_, expressions in play.all("probe"):
        for (line, start, last, end), outcome, values in expressions:
            lines = [it.encode() for it in play.lines[0][line - 1 : last]]
            lines[-1] = lines[-1][:end]
            source = " ".join(b" ".join(lines)[start:].decode().split())
            found.append(f"{source} -> {outcome}: " + ", ".join(" = ".join(it) for it in values))
    return found


class Probes(unittest.TestCase):
    def test_the_operand_that_decides_has_its_values_of_that_moment(self) -> None:
        program = """
        import enum
        class Role(enum.Enum):
            LEADER, FOLLOWER = 1, 2
        class Node:
            log = [{"term": 1}]
            def __init__(self):
                self.größe, self.role, self.__vote = 5, Role.FOLLOWER, None
            def is_late(self, index):
                return index > len(self.log)
            def run(self, message):
                index = min(self.größe, 9)
                if "日本" and (self.größe >= index
                        and 1) and self.log[-1]["term"] == message["term"] and index:
                    send(0)
                self.größe = 6
                granted = self.__vote is None and self.role == Role.LEADER
                if granted:
                    send(1)
                if message.get("ok") or self.is_late(index):
                    self.größe = 7
        Node().run({"term": 2})
        """
        expected = [
            "self.log[-1][\"term\"] == message[\"term\"] -> False: message['term'] = 2, self.log[-1]['term'] = 1",
            "granted -> False: granted = False",
            "self.role == Role.LEADER -> False: self.role = Role.FOLLOWER",
            "self.is_late(index) -> True: index = 5",
            "index > len(self.log) -> True: index = 5, len(self.log) = 1",
            "min(self.größe, 9) -> None: self.größe = 5",
        ]
        self.assertEqual(marks(Play(program)), expected)

    def test_no_code_of_the_program_runs_again(self) -> None:
        program = """
        import collections
        class Loud:
            def __init__(self): self.__dict__["size"] = 1
            size = property(lambda self: send("size") or 2)
            def __getattr__(self, name): return send(name)
            def __getitem__(self, key): return send(key)
            def __len__(self): return send("len") or 1
            def __eq__(self, other): return send("eq") or False
            def __repr__(self): return send("repr") or ""
        def run(it, counts):
            if it.size == 2 and not it.other and not it["key"] and len(it) and counts["a"] == 0 and it == 1:
                send("never")
            send(list(counts))
        run(Loud(), collections.defaultdict(int))
        """
        play = Play(program)
        self.assertEqual(play.sent, Play(program, look="").sent)
        self.assertRegex(marks(play)[0], r"^it.size == 2 .* it == 1 -> False: ")
        self.assertNotIn("it.size = ", marks(play)[0])

    def test_an_exception_has_the_values_of_its_statement(self) -> None:
        program = """
        store = {"a": 1}
        def get(entry):
            return [sock.fileno, store[entry["MID"]]]
        get({"key": "a", "MID": "m"})
        """
        source = 'store[entry["MID"]]' if sys.version_info >= (3, 11) else 'return [sock.fileno, store[entry["MID"]]]'
        values = "entry['MID'] = 'm', entry = {'key': 'a', 'MID': 'm'}, store = {'a': 1}"
        self.assertEqual(marks(Play(program)), [f"{source} -> None: {values}"])

    def test_no_outcome_is_false_in_any_flow_of_control(self) -> None:
        """Each condition sends its number and its outcome. Its probe has that number as a value."""

        def block(chance: random.Random, depth: int, is_in_loop: bool) -> list[str]:
            simple = ["pass", "x = 1", "x = 1", "return", "raise KeyError", *["break", "continue"] * is_in_loop]
            lines = []
            for _ in range(chance.randint(1, 2)):
                test = chance.choice(["toss(count[0])", "(1 and\n toss(count[0])\n)"])
                heads = chance.choice(
                    [
                        [f"if {test}:"],
                        [f"if {test}:", f"elif {test}:", "else:"],
                        [f"while {test}:"],
                        [f"while {test}:", "else:"],
                        ["for _ in 'ab':"],
                        ["try:", "except KeyError:"],
                        ["try:", "finally:"],
                        ["with nothing:"],
                    ]
                )
                for head in heads if depth and chance.random() < 0.8 else []:
                    inner = block(chance, depth - 1, is_in_loop or head.startswith(("while", "for")))
                    is_inline = len(inner) == 1 and inner[0] in simple and chance.random() < 0.2
                    lines += [f"{head} {inner[0]}"] if is_inline else [head, *(f"\t{it}" for it in inner)]
                lines += [chance.choice(simple)] if not lines or chance.random() < 0.3 else []
            return lines

        program = """
import contextlib, random
count, nothing = [0], contextlib.nullcontext()
def toss(number):
\toutcome = random.random() < 0.5
\tcount[0] += 1
\tsend([number, outcome])
\treturn outcome
def spin():
\twhile True:
\t\tif toss(count[0]):
\t\t\treturn
"""
        chance = random.Random(1)
        for number in range(150):
            program += f"def f{number}():\n" + "".join(f"\t{it}\n" for it in block(chance, 3, False))
            program += f"for run in [f{number}, spin] * 3:\n\twith contextlib.suppress(KeyError): run()\n"
        play = Play(program)
        outcomes = dict(json.loads(datagram) for _, datagram in play.sent)
        told = [it[3][0] for it in play.all("probe") if not it[2] and it[3][0][1] is not None]
        self.assertGreater(len(told), len(outcomes) / 2)
        for span, outcome, values in told:
            self.assertEqual(outcome, outcomes[int(dict(values)["count[0]"])], span)

    def test_an_object_has_the_variables_of_its_class(self) -> None:
        program = """
        class Node:
            log = []
            def run(self):
                while True:
                    self.log.append(receive()["key"])  # appends
        send({})
        Node().run()
        """
        self.assertEqual(Play(program, PUTS).history["self.log"][-1], (["a", "b"], "appends"))


class Places(unittest.TestCase):
    def test_sends_reads_and_the_wait_have_their_stacks(self) -> None:
        program = """
        def answer():
            send({})  # sends
        send({})  # hello
        while True:
            sock.recv(10)  # reads
            answer()  # calls
        """
        play = Play(program, PUTS[:1], look="")
        self.assertEqual([play.stacks[it[1]] for it in play.all("send")], [["hello"], ["sends", "calls"]])
        self.assertEqual([(size, play.stacks[stack]) for _, size, stack in play.all("read")], [(10, ["reads"])])
        self.assertEqual([(play.stacks[it[1]], *it[2:]) for it in play.all("wait")], [(["reads"], True, False)])

    def test_a_sleep_is_no_wait_for_the_socket(self) -> None:
        play = Play("\nsend({})\nwhile True:\n  time.sleep(1)  # sleeps", look="")
        self.assertEqual([(play.stacks[it[1]], *it[2:]) for it in play.all("wait")], [(["sleeps"], False, True)])

    def test_the_exception_before_an_exit_is_known(self) -> None:
        program = """
        import os
        def fail():
            return {}["term"]  # raises
        try:
            fail()  # calls
        except KeyError as error:
            %s  # ends
        """
        ways = [("raise", ""), ("sys.exit(1)", ""), ("exit()", ""), ("os._exit(0)", ""), ("print(error)", "")]
        for way, look in [*ways, ("pass", "watch"), ("raise SystemExit", "watch")]:
            with self.subTest(way):
                play = Play(program % way, look=look)
                endings = [(text, play.stacks[stack], is_caught) for _, text, stack, is_caught in play.all("ending")]
                self.assertEqual(endings, [("KeyError: 'term'", ["raises", "calls"], way != "raise")])
                exits = [play.stacks[stack] for _, stack in play.all("exit")]
                self.assertEqual(exits, [["ends"]] if "exit" in way.lower() else [])

    def test_an_exception_before_the_last_read_is_not_the_reason_of_an_exit(self) -> None:
        play = Play("\nsend({})\ntry: 1 / 0\nexcept Exception: print()\nreceive()\nsys.exit()", PUTS)
        self.assertEqual(play.all("ending"), [])
        self.assertEqual([it[1] for it in play.all("caught")], ["ZeroDivisionError: division by zero"])


class Styles(unittest.TestCase):
    def test_a_class_with_entries_that_change_under_another_name(self) -> None:
        program = """
        import dataclasses, enum
        Role = enum.Enum("Role", "FOLLOWER LEADER")
        @dataclasses.dataclass
        class Entry:
            value: str
            acks: int = 0
        class Replica:
            __slots__ = ("role", "log", "__term")
            def __init__(self):
                self.role, self.log, self.__term = Role.FOLLOWER, [], 0  # starts
                send({})
            def put(self, message):
                entry = Entry(message["value"])
                self.log.append(
                    entry
                )
                entry.acks += 1  # counts
                self.role = Role.LEADER  # leads
                self.__term += 1  # adds
            def run(self):
                while True:
                    self.put(receive())
        replica = Replica()
        replica.run()
        """
        play = Play(program, PUTS[:1])
        self.assertEqual(play.history["self.role"], [("Role.FOLLOWER", "starts"), ("Role.LEADER", "leads")])
        log = [([{"value": "A", "acks": 0}], "self.log.append("), ([{"value": "A", "acks": 1}], "counts")]
        self.assertEqual(play.history["self.log"], [([], "starts"), *log])
        self.assertEqual(play.history["self._Replica__term"][-1], (1, "adds"))
        self.assertNotIn("replica.log", play.values)

    def test_globals_of_several_files_and_a_dict_as_the_state(self) -> None:
        program = """
        import store
        state = {"term": 0, "log": []}
        def handle(message):
            global last
            last = message["key"]  # remembers
            state["log"].append(message["value"])  # logs
            state["term"] += 1  # adds
            store.put(message)
            store.count += 1  # counts
        send({})
        while True:
            handle(receive())
        """
        store = "\ndata, count = {}, 0\ndef put(it):\n  data[it['key']] = it['value']  # stores"
        play = Play(program, PUTS, store=store)
        last = {name: it[-1] for name, it in play.history.items() if name != "state"}
        expected = {"last": ("b", "remembers"), "state['log']": (["A", "B"], "logs"), "state['term']": (2, "adds")}
        self.assertEqual(
            last, {**expected, "store.data": ({"a": "A", "b": "B"}, "stores"), "store.count": (2, "counts")}
        )

    def test_the_locals_of_a_main_loop_that_polls(self) -> None:
        program = """
        def main():
            term = 0  # starts
            def add():
                nonlocal term
                term += 1  # adds
            send({})
            sock.setblocking(False)
            while True:
                now = time.time()
                try:
                    receive()
                    add()
                except BlockingIOError:
                    pass
        main()
        """
        play = Play(program, PUTS, turns=200)
        self.assertEqual(play.history["term"], [(0, "starts"), (1, "adds"), (2, "adds")])
        self.assertLess(len(play.history["now"]), 20)
        self.assertEqual(play.all("caught"), [])

    def test_a_state_object_that_is_replaced(self) -> None:
        program = """
        class Follower:
            def __init__(self, owner):
                self.owner, self.term, self.voted = owner, 0, False  # follows
        class Candidate:
            def __init__(self, old):
                self.term = old.term  # keeps
                self.votes = 1  # votes
        class Replica:
            def run(self):
                self.state = Follower(self)
                send({})
                while receive():
                    self.state = Candidate(self.state)  # replaces
                    self.state.term += 1  # adds
        Replica().run()
        """
        play = Play(program, PUTS[:1])
        self.assertEqual(play.history["self.state"][-1], ("Candidate", "replaces"))
        self.assertEqual(play.history["self.state.term"], [(0, "follows"), (1, "adds")])
        self.assertEqual(play.history["self.state.votes"], [(1, "votes")])
        self.assertEqual(play.history["self.state.voted"][-1], (None, "replaces"))

    def test_asyncio_with_a_queue_of_messages(self) -> None:
        program = """
        import asyncio
        class Replica:
            async def listen(self):
                count = 0
                while True:
                    data = await asyncio.get_running_loop().sock_recv(sock, 99)
                    count += 1  # counts
                    self.outbox.put_nowait({"type": "ok", "n": count})  # queues
            async def run(self):
                self.outbox = asyncio.Queue()
                sock.setblocking(False)
                send({})
                task = asyncio.ensure_future(self.listen())
                while True:
                    send(await self.outbox.get())  # sends
        asyncio.run(Replica().run())
        """
        play = Play(program, PUTS, turns=30)
        self.assertEqual(play.history["count"][-1], (2, "counts"))
        sends = [(play.stacks[stack][0], play.stacks[queued][0]) for _, stack, queued in play.all("send")[1:]]
        self.assertEqual(sends, [("sends", "queues")] * 2)
        self.assertEqual(play.all("caught"), [])

    def test_each_queued_message_has_the_line_that_queued_it(self) -> None:
        program = """
        outbox, history = [], []
        send({})
        while receive():
            outbox.append(("0001", {"type": "vote"}))  # votes
            outbox += [{"type": "beat"}]  # beats
            while outbox:
                it = outbox.pop()
                send(it if type(it) is dict else it[1])
            send({"type": "direct"})
            history.append({"type": "direct"})
        """
        play = Play(program, PUTS)
        self.assertEqual([play.stacks[it[2]] for it in play.all("send")[1:]], [["beats"], ["votes"], []] * 2)

    def test_messages_in_a_returned_list_or_in_a_queue_for_each_peer(self) -> None:
        program = """
        import collections
        queues = collections.defaultdict(collections.deque)
        def handle(message):
            answers = []
            answers.append({"type": "ok"})  # answers
            queues["0001"].append(json.dumps({"type": "vote", "key": message["key"]}).encode())  # votes
            return answers
        send({})
        while True:
            for it in handle(receive()):
                send(it)
            time.sleep(0)
            send(json.loads(queues["0001"].popleft()))
        """
        play = Play(program, PUTS)
        self.assertEqual([play.stacks[it[2]][:1] for it in play.all("send")[1:3]], [["answers"], ["votes"]])

    def test_huge_shared_and_cyclic_values_are_cut(self) -> None:
        program = """
        class Node:
            pass
        text, numbers, power, shared, ring = "x" * 10**7, list(range(10**6)), 10**9999, [], Node()
        ring.next = ring
        for _ in range(40):
            shared = [shared, shared]
        send({})
        receive()
        """
        play = Play(program)
        self.assertEqual((len(play.values["text"]), len(play.values["numbers"])), (503, 20_001))
        self.assertEqual((play.values["power"], play.values["ring.next"]), ("...", "Node"))
        self.assertLess(len(str(play.values["shared"])), 1_000)

    def test_branches_tell_whether_they_ran(self) -> None:
        program = """
        def handle(data):
            if data == b"":
                print("never")  # empty
            elif (data and
                  b"\\n" not in data):
                print("always")  # waits
                return
            if data: print("on one line")
        def check(data):
            if data:
                return 1  # returns
            print("never")  # rest
        send({})
        for _ in range(9):
            data = sock.recv(99)  # loops
            handle(data), check(data)
        """
        play = Play(program, PUTS)
        ran, statements = dict(play.all("ran")[0][1]), play.all("syntax")[0][1]
        seen = {play.place(0, it["line"]): (it["guard"], it["line"] in ran) for it in statements}
        expected = [([3, True], False), ([5, True], True), ([11, True], True), ([11, False], False), ([15, True], True)]
        self.assertEqual([seen[it] for it in ("empty", "waits", "returns", "rest", "loops")], expected)

    def test_a_run_that_is_not_watched_has_its_statements(self) -> None:
        program = """
        def count(self, message):
            if (message["ok"] and 'it # is' and  # self.term = 1
                    self.is_late()):
                self.votes+=1
        send({})
        receive()
        """
        function, test, counts, *_ = Play(program, look="").all("syntax")[0][1][1:]
        self.assertEqual(test["text"], """if (message["ok"] and 'it # is' and self.is_late()):""")
        self.assertLessEqual({("read", "message.ok"), ("call", "is_late")}, {(it[0], it[1]) for it in test["parts"]})
        self.assertEqual((function["locals"], counts["writes"]), (["message"], ["self.votes"]))


class Harmless(unittest.TestCase):
    def assert_same_messages(self, program: str) -> Play:
        plain, watched = (Play(program, PUTS, look) for look in ("", "watch"))
        self.assertEqual(plain.sent, watched.sent)
        return watched

    def test_no_method_of_the_program_runs(self) -> None:
        program = """
        import collections, datetime, random
        def trap(*_):
            send("a method ran")
        NAMES = "repr str eq ne lt iter len bool getitem contains getattr format index reversed".split()
        TRAPS = {f"__{name}__": trap for name in NAMES}
        TRAPS.update({name: trap for name in ("keys", "items", "values", "get", "copy")}, __module__=__name__)
        Meta = type("Meta", (type,), {**TRAPS, "__hash__": trap, "__getattribute__": trap, "__instancecheck__": trap})
        def make(base, *arguments):
            own = {"__hash__": trap, "__getattribute__": trap, "__class__": property(trap), "size": property(trap)}
            return Meta("Odd", (base,), {**TRAPS, **own})(*arguments)
        def odd():
            return [make(list, [1]), make(dict, {"a": 1}), make(str, "s"), make(int, 2), make(tuple, [3]),
                    make(set, [4]), make(collections.deque, [5]), make(object), make(float), make(bytes, b"b")]
        class Key:
            def __hash__(self):
                return send("hashed") or 1
        send({})
        while receive():
            values, keyed, when = odd(), {Key(): 1}, datetime.datetime.now()
            a, b, c, d, e, f, g, h, i, j = odd()
            values.append(values)
            keyed["x"] = [h]
            h.x = 1
            try:
                raise type("Bad", (Exception,), {"__str__": trap})(h)
            except Exception:
                print()
            send([time.time(), random.random()])
        """
        play = self.assert_same_messages(program)
        self.assertNotIn(b'"a method ran"', [datagram for _, datagram in play.sent])
        self.assertEqual(play.values["values"], [[1], {"a": 1}, "s", 2, [3], [4], [5], {}, "0.0", "b", "..."])
        self.assertEqual([it[1] for it in play.all("caught")], ["Bad"])
        self.assertNotIn("lost", play.notes)

    def test_the_program_imports_what_it_would(self) -> None:
        program = """
        import cmd, logging
        send([cmd.OWN, logging._startTime, time.time()])
        """
        plain, *others = (Play(program, (), look, 1, cmd="\nOWN = 1").sent for look in ("", "watch", str(10**12)))
        self.assertEqual((len(plain), others), (1, [plain, plain]))

    def test_the_debugger_works_although_its_modules_are_hidden(self) -> None:
        program = """
        import asyncio, cmd, code
        async def main():
            send(cmd.OWN + code.OWN)
            for _ in range(2):
                await asyncio.wait_for(asyncio.sleep(1), 2)
                send(time.time())
        asyncio.run(main())
        """
        typed = "longlist\nwhere\nsource main\nhelp next\nbreak 7\ncontinue\nclear 1\npp code.OWN"
        plain, play = (Play(program, (), look, typed=typed, cmd="\nOWN = 1", code="\nOWN = 2") for look in ("", "0"))
        self.assertNotIn("***", "".join(play.shown))
        self.assertEqual((play.shown[-1], play.printed), ("2\n(Pdb) ", ""))
        self.assertEqual((len(play.sent), play.sent), (3, plain.sent))

    def test_random_numbers_hashes_and_the_collector_are_as_they_would_be(self) -> None:
        program = """
        import gc, os, random, uuid
        peers = {"0001", "0002", "0003", "0004"}
        send({})
        while receive():
            cycle = [peers]
            cycle.append(cycle)
            gc.collect()
            send([list(peers), hash("a"), random.random(), os.urandom(2).hex(), uuid.uuid4().hex, time.time()])
            peers.pop()
        """
        self.assertEqual(len(self.assert_same_messages(program).sent), 3)

    def test_a_recursion_reaches_its_limit_where_it_would(self) -> None:
        play = self.assert_same_messages("\ndef again():\n  send({})\n  again()\nagain()")
        self.assertIn("lost", play.notes)
        self.assertIn("RecursionError", play.all("ending")[0][1])

    def test_locals_are_freed_when_they_would_be(self) -> None:
        program = """
        class Guard:
            def __del__(self):
                send("freed")
        def handle(message):
            guard = Guard()
            guard.message = message
        send({})
        while True:
            handle(receive())
            send("handled")
        """
        self.assert_same_messages(program)


class Values(unittest.TestCase):
    def test_the_edits_rebuild_the_value_after_any_change(self) -> None:
        sys.path.insert(0, str(MODULES))
        from leasekv_values import ANY, Copier, edit  # type: ignore[import-not-found,unused-ignore]

        def canonical(data: Any) -> Any:
            if isinstance(data, str) or len(data) == 1:
                return data
            parts = [canonical(it) for it in data[2]]
            return [*data[:2], parts if data[0] == "list" else sorted(zip(parts[::2], parts[1::2]), key=str)]

        for seed in range(60):
            chance = random.Random(seed)
            root: Any = chance.choice([[], {}])
            containers, data = [(root, 0)], None
            copy: Any = None
            for _ in range(60):
                target, depth = chance.choice(containers)
                new: Any = chance.choice([0, 1, True, "a", "b", (1, "a"), *([[], {}] if depth < 3 else [])])
                containers += [(new, depth + 1)] if type(new) in (list, dict) else []
                key, at = chance.choice([0, 1, "a", "b", (1, "a")]), chance.randint(0, len(target))
                if type(target) is list:
                    target[at : at + chance.randint(0, 2)] = [new] * chance.randint(0, 1)
                elif chance.random() < 0.3:
                    target.pop(key, None)
                else:
                    target[key] = new
                old, copy = copy, Copier(lambda _: False).copy(root, copy, chance.choice([ANY, target]))
                data = apply(data, json.loads(json.dumps(edit(old and old.data, copy.data))))
                fresh = json.loads(json.dumps(Copier(lambda _: False).copy(root, None).data))
                self.assertEqual(canonical(data), canonical(fresh), seed)


if __name__ == "__main__":
    unittest.main()
