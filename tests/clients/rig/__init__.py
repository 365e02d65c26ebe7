"""What the Python tests and benchmarks share. Only `records` needs more than the standard library.

| Module | Contents |
|---|---|
| `brokers` | processes, brokers and clusters |
| `drive` | loop devices that stall, lose power or have limits |
| `records` | numbered records and their checks |
| `waits` | background threads, and waits for a state |
"""
