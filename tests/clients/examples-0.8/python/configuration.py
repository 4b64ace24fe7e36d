"""Live configuration: `configuration.py` follows its settings, and sees each transaction as a whole."""

from raftkv import Client, Prefix

DEFAULTS = {"config/min": "1", "config/max": "4"}


def follow(client: Client) -> None:
    with client.mirror(Prefix("config/")) as config:
        for view in config:
            settings = DEFAULTS | {key: record.text for key, record in view.items()}
            try:
                low, high = int(settings["config/min"]), int(settings["config/max"])
                print(f"the pool has {low} to {high} connections", flush=True)
            except ValueError as error:
                print(f"the pool stays as it is: {error}", flush=True)


if __name__ == "__main__":
    follow(Client(timeout=30))
