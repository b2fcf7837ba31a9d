"""Devices that go on publishing while nodes fail, and the check of what a target has made of it."""

import threading

from plant import DEVICES, grouped
from stage import same, until

PAUSE_S = 0.02
MESSAGES_MAX = 20_000


class Traffic:
    """Each number of a device is published once, so a target that has it twice has got it twice from the output."""

    def __init__(self, plant, nodes):
        self.plant, self.sent, self.is_over = plant, [], threading.Event()
        self.clients = {}
        self.move_to(nodes)
        self.thread = threading.Thread(target=self.publish, daemon=True)
        self.thread.start()
        plant.stage.callback(self.is_over.set)

    def move_to(self, nodes):
        """Spreads the devices over these nodes. Their earlier connections are left as they are."""
        self.clients = {it: self.plant.connect(it, nodes[at % len(nodes)]) for at, it in enumerate(DEVICES)}

    def publish(self):
        for number in range(MESSAGES_MAX):
            for client in self.clients.values():
                self.sent.append((client, number, client.send({"n": number})))
            if self.is_over.wait(PAUSE_S):
                return

    def acknowledged(self):
        return {(client.login, number) for client, number, packet in list(self.sent) if client.is_acknowledged(packet)}

    def until_more(self, count=25):
        """Waits until each device has so many further messages acknowledged."""
        before = self.acknowledged()

        def are_enough():
            new = grouped(self.acknowledged() - before)
            return all(len(new.get(device, [])) >= count for device in DEVICES)

        until(are_enough, "the devices have further messages acknowledged")

    def stop(self):
        self.is_over.set()
        self.thread.join()

    def check(self, arrivals):
        """Nothing that was acknowledged is missing, nothing is there twice, and each connection's order is kept."""
        missing = self.acknowledged() - set(arrivals)
        assert not missing, f"{len(missing)} are missing, first {sorted(missing)[:10]}"
        assert len(arrivals) == len(set(arrivals)), f"{len(arrivals) - len(set(arrivals))} are there twice"
        # What a paused node still had unread may come after what the device has since sent to another.
        senders = {(client.login, number): client for client, number, _ in self.sent}
        for numbers in grouped((senders[it], it[1]) for it in arrivals).values():
            same(numbers, sorted(numbers))
