"""Runs statements on the cluster, counts their outcomes, and prints them."""

import re
from collections import Counter
from dataclasses import dataclass, field

from compare import Outcome, Statement, judge, perform
from session import Answer, Session

# A transaction that meets the switch of a move may fail with 40001, and its client repeats it.
ATTEMPTS_DURING_MOVES = 5


class Enough(Exception):
    """As many answers were wrong as --stop-after allows."""


@dataclass
class Tally:
    suite: str
    replay: str
    stop_after: int | None
    moves: bool
    verbose: bool
    outcomes: Counter[Outcome] = field(default_factory=Counter)
    refusals: dict[str, list[str]] = field(default_factory=dict)
    notes: Counter[str] = field(default_factory=Counter)

    def check(self, plain: Session, cluster: Session, statement: Statement, wanted: Answer,
              got: Answer | None = None) -> tuple[Outcome, Answer]:
        """`got` is the cluster's answer, if it has given one already."""
        got = got or perform(cluster, statement)
        for _ in range(ATTEMPTS_DURING_MOVES - 1):
            if not (self.moves and statement.writes and got.sqlstate == "40001"):
                break
            self.notes["repeated after 40001"] += 1
            got = perform(cluster, statement)
        outcome, why = judge(plain, statement, wanted, got)
        if outcome is Outcome.REFUSED and "another cell" in why and statement.text.startswith(("UPDATE", "DELETE")):
            outcome = Outcome.WRONG  # These leave each row where it is, so only a move can be the cause.
        self.outcomes[outcome] += 1
        self.notes["empty on the plain server"] += wanted.tag.endswith(" 0")
        if outcome is Outcome.REFUSED:
            self.refusals.setdefault(re.sub(r'\b(public|batch)\.\S+|"[^"]*"', "…", why), []).append(statement.name)
        if outcome is Outcome.WRONG or self.verbose:
            print(f"{outcome.value.upper()} {self.suite} {statement.name}: {why}\n  {statement.text.strip()}")
            for number, parameter in enumerate(statement.parameters, 1):
                print(f"  ${number} = {parameter}")
            print(f"  replay: {self.replay} --only {statement.name}", flush=True)
        if self.outcomes[Outcome.WRONG] == self.stop_after:
            raise Enough
        return outcome, got

    def report(self, answered_min: float) -> bool:
        for message, refused in sorted(self.refusals.items(), key=lambda item: -len(item[1])):
            print(f"{len(refused):6} refused: {message} ({' '.join(refused[:5])})")
        for note, count in self.notes.items():
            print(f"{count:6} {note}")
        total = self.outcomes.total()
        answered = (self.outcomes[Outcome.EQUAL] + self.outcomes[Outcome.UNDETERMINED]) / max(total, 1)
        counts = ", ".join(f"{self.outcomes[outcome]} {outcome.value}" for outcome in Outcome)
        print(f"{self.suite}: {counts}; {answered:.1%} of {total} are answered", flush=True)
        return total > 0 and not self.outcomes[Outcome.WRONG] and answered >= answered_min
