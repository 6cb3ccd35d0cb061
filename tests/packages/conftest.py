# These tests run in a project that has installed the wheel.
collect_ignore = ["python"]
