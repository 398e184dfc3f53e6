"""The rows of `run`. All stores of a row run at once, are filled once, and take turns."""

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import dataclass, field
from typing import Any

from stores import Contender, Store, sync_file_system

SYNCED, UNSYNCED = "Synced to disk before each answer", "Not synced"
LARGE, CLUSTER, DEVICE = "A bucket larger than the cache", "Three nodes", "Work of the device"

# One round of a store: its "rows" from `mews bench`, and its "idle" and "peak" memory in MiB.
Round = dict[str, Any]
# The rounds by group and store. This is also the format of --json.
Results = dict[str, dict[str, list[Round]]]


@dataclass(frozen=True)
class Row:
    id: str
    kind: str
    size: str
    connections: int
    # The number of objects that it chooses from; None for all objects of 1 KiB.
    objects: int | None = None

    @property
    def is_read(self) -> bool:
        return self.kind in ("get", "head", "list")


# In the order of the tables.
SINGLE_ROWS = [
    Row("put-1k-single", "put", "1KiB", 1),
    Row("put-1k", "put", "1KiB", 64),
    Row("get-1k-single", "get", "1KiB", 1, 1000),
    Row("get-1k", "get", "1KiB", 64, 1000),
    Row("head", "head", "1KiB", 64, 1000),
    Row("mixed", "mixed", "1KiB", 64, 1000),
    Row("put-64k", "put", "64KiB", 32),
    Row("get-64k", "get", "64KiB", 32, 256),
    Row("list", "list", "1KiB", 1),
    Row("put-16m", "put", "16MiB", 4),
    Row("get-16m", "get", "16MiB", 4, 16),
    Row("delete", "delete", "1KiB", 64),
]
LARGE_ROWS = [Row("large-get", "get", "1KiB", 64), Row("large-head", "head", "1KiB", 64), Row("large-list", "list", "1KiB", 1)]
CLUSTER_ROWS = [Row("cluster-put", "put", "1KiB", 64), Row("cluster-get", "get", "1KiB", 64), Row("cluster-list", "list", "1KiB", 1)]

# The seconds that a store gets for background work after a turn, and after it has been filled.
TURN_SETTLE_MAX, FILL_SETTLE_MAX = 2, 15


@dataclass
class Run:
    """The settings and the results of all stages."""

    rounds: int
    duration: str
    place: str
    save: Callable[[Results], object]
    results: Results = field(default_factory=dict)
    failed: bool = False

    def report_failure(self, contender: Contender, error: Exception) -> None:
        print(f"{contender.label}: {error}", file=sys.stderr)
        self.failed = True


class Stage:
    """Stores that run at the same time. `objects` is the number of objects of 1 KiB that each is filled with."""

    def __init__(self, run: Run, rows: list[Row], objects: int) -> None:
        self.run, self.rows, self.objects = run, rows, objects
        self.stores: dict[Contender, Store] = {}
        self.idle: dict[Contender, float] = {}
        self.turns: dict[Contender, dict[Row, list[dict[str, Any]]]] = {}

    def measure_rows(self, contenders: list[Contender], start: Callable[[Contender, str], AbstractContextManager[Store]]) -> None:
        with ExitStack() as stack:
            for contender in contenders:
                with self.drop_on_failure(contender):
                    self.stores[contender] = stack.enter_context(start(contender, self.run.place))
                    self.turns[contender] = {}
            # Memory still changes right after a start.
            time.sleep(2)
            for contender, store in list(self.stores.items()):
                with self.drop_on_failure(contender):
                    self.idle[contender] = store.read_memory("VmRSS")
            # Reads come first: after the writes, a faster store has more objects.
            for row in sorted(self.rows, key=lambda row: not row.is_read):
                self.measure_row(row)
                self.record_results()

    @contextmanager
    def drop_on_failure(self, contender: Contender) -> Iterator[None]:
        """A store that fails leaves the stage and its tables. The others go on."""
        try:
            yield
        except RuntimeError as error:
            self.run.report_failure(contender, error)
            self.stores.pop(contender, None)
            self.run.results.get(contender.group, {}).pop(contender.name, None)

    def find_synced_twin(self, contender: Contender) -> Contender | None:
        twins = (other for other in self.stores if other.synced and other.name == contender.name)
        return None if contender.synced else next(twins, None)

    def measure_row(self, row: Row) -> None:
        began = time.monotonic()
        # Syncs do not affect reads, so a program that runs with and without them reads only once.
        twins = {contender: twin for contender in self.stores if row.is_read and (twin := self.find_synced_twin(contender))}
        order = [contender for contender in self.stores if contender not in twins]
        for contender in order:
            with self.drop_on_failure(contender):
                self.fill_store(self.stores[contender], row)
        filled = time.monotonic()
        for number in range(self.run.rounds):
            # Each second round is in reverse order, in case the disk or the machine gets slower.
            for contender in order[:: -1 if number % 2 else 1]:
                if contender in self.stores:
                    with self.drop_on_failure(contender):
                        turn = self.take_turn(self.stores[contender], row, number)
                        self.turns[contender].setdefault(row, []).append({**turn, "synced": contender.synced})
        for contender, twin in twins.items():
            with self.drop_on_failure(contender):
                if twin not in self.stores:
                    raise RuntimeError("left out, because its synced store has failed")
                self.turns[contender][row] = self.turns[twin][row]
        print(f"{row.id}: {filled - began:.0f} s to fill, {time.monotonic() - filled:.0f} s to measure", file=sys.stderr)

    def fill_store(self, store: Store, row: Row) -> None:
        prefix = f"{row.size}/"
        if row.kind in ("put", "delete") or prefix in store.series:
            return
        count = row.objects if row.objects and row.size != "1KiB" else self.objects
        store.write_objects(prefix, row.size, count, 4 if row.size == "16MiB" else 32)
        store.wait_until_idle(FILL_SETTLE_MAX)
        sync_file_system(self.run.place)

    def take_turn(self, store: Store, row: Row, number: int) -> dict[str, Any]:
        prefix = f"{row.id}/{number}/" if row.kind == "put" else f"{row.size}/"
        options = ["--duration", self.run.duration]
        if row.kind == "delete":
            # The objects of an earlier row save the time to fill the store for each round.
            prefix = f"put-1k/{number}/"
            if prefix not in store.series:
                self.take_turn(store, Row("put-1k", "put", row.size, row.connections), number)
        if row.kind != "put":
            options += ["--objects", str(min(row.objects or self.objects, store.series[prefix]))]
        result = store.send_load(row.kind, row.size, row.connections, "--prefix", prefix, *options)
        if row.kind == "put":
            store.series[prefix] = result["operations"]
        store.wait_until_idle(TURN_SETTLE_MAX)
        if not row.is_read:
            # Unwritten data must not slow down the next store.
            sync_file_system(self.run.place)
        name = result["work"]
        if row.kind in ("get", "head") and row.objects is None:
            name += f" among {self.objects:,}"
        if row.connections == 1 and row.kind != "list":
            name += ", 1 connection"
        return {**result, "id": row.id, "name": name}

    def record_results(self) -> None:
        """Saves after each row, so that an interrupted run is not lost."""
        for contender, store in list(self.stores.items()):
            with self.drop_on_failure(contender):
                turns, memory = self.turns[contender], {"idle": self.idle[contender], "peak": store.read_memory("VmHWM")}
                rounds = [{"rows": [turns[row][number] for row in self.rows if row in turns], **memory} for number in range(self.run.rounds)]
                self.run.results.setdefault(contender.group, {})[contender.name] = rounds
        self.run.save(self.run.results)
