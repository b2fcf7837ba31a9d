"""Judges what became of the commands of one device.

A history is a list of events, in the order in which the test has noted them. What the test does is noted before it is
done, and what it learns after that, so a cause always stands before its effect.
"""

import dataclasses

# Of the sender: `accepted`, `cancel` before it asks for that, `asked` before it reads the statuses, and `seen` for each
# of them. Of the device: `received`, and `puback` and `reply` before it sends these.
CAUSES = {"delivered": "puback", "succeeded": "reply", "canceled": "cancel"}


@dataclasses.dataclass(frozen=True)
class Event:
    kind: str
    # Commands are numbered in the order of their acceptance.
    number: int = -1
    # Of `accepted`: whether its deadline may pass during the run.
    is_short: bool = False
    # Of `seen`.
    status: str = ""
    done: bool = False
    attempts: int = 0


def violations(history):
    """Each begins with the name of the promise. The history ends when the device has had time to take all."""
    accepted, happened, ends, receipts, receipts_when_asked = {}, set(), {}, [], []
    for event in history:
        number = event.number
        happened.add((event.kind, number))
        if event.kind == "accepted":
            accepted[number] = event
        elif event.kind == "asked":
            receipts_when_asked = list(receipts)
        elif event.kind == "received":
            if number not in receipts and number < max(receipts, default=-1):
                yield f"order: {number} first came after {max(receipts)}"
            receipts.append(number)
        elif event.kind == "seen":
            if event.attempts < receipts_when_asked.count(number):
                yield f"attempts: {number} came {receipts_when_asked.count(number)} times, but {event}"
            if event.status in CAUSES and (CAUSES[event.status], number) not in happened:
                yield f"cause: {number} is {event.status} without a {CAUSES[event.status]}"
            if number in ends and (event.status, event.done) != (ends[number].status, True):
                yield f"final: {ends[number]} became {event}"
            if event.done:
                ends.setdefault(number, event)
    for number, command in accepted.items():
        end = ends.get(number)
        if not end or end.status not in (*CAUSES, "expired") or (end.status == "expired" and not command.is_short):
            yield f"lost: {number} ends as {end}"
        elif end.attempts < receipts.count(number):
            yield f"attempts: {number} came {receipts.count(number)} times, but ends as {end}"
