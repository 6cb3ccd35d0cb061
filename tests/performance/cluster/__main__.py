"""One broker and three replicated brokers under load, beside Apache Kafka. tests/performance/README.md has the method.

The full run measures for at most 26 minutes and needs Go, a C compiler, Maven, a JDK, perf and 40 GB of disk:

    just bench cluster

One load on one mode takes about 10 seconds. `--perf` keeps a profile of the brokers:

    just bench cluster --systems flush --brokers 3 --loads 100p --rounds 1 --perf

The counts, which depend less on the machine than timings do:

    just bench cluster --systems flush --loads syscalls writes allocations fresh threads

One broker on the disks that users rent, in alternating rounds. This needs root, and runs only if `--loads` names it.
`disks` stands for the groups `cheap`, `real`, `volume`, `slow` and `background`:

    just bench cluster --loads disks --baseline /path/to/an/older/vltava
    just bench cluster --systems flush --loads cheap-16kib volume-16kib --rounds 1 --warm-pages 0

One report from several invocations, where a later file replaces the same load on the same system and size:

    just bench cluster --report /tmp/a/results.json /tmp/b/results.json --output /tmp/combined

The same without `just`, with any binary; the plots need matplotlib:

    cd tests && VLTAVA_BINARY=... python3 -B -m performance.cluster --systems flush --loads 100p --rounds 1

The output directory gets results.json and report.md after every sample, and then the plots and the brokers' logs.
The exit status is 1 if a measurement failed. A missed goal or a system that falls behind is not a failure.
"""

import argparse
import math
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from importlib.util import find_spec
from pathlib import Path

from harness.processes import binary

from ..rig import device, programs
from ..rig.load import Load
from ..rig.options import setting
from ..rig.results import Results, Sample
from ..rig.systems import FLUSH, KAFKA, PAGE_CACHE, SIZES, SYSTEMS
from . import counts, loads, plan, report
from .disks import alternation, cases, volume
from .measurements import Window
from .run import Run


def positive(text: str) -> float:
    if not 0 < float(text) < math.inf:
        raise ValueError(text)
    return float(text)


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    names = [load.name for load in loads.ALL]
    parser.add_argument("--systems", nargs="+", choices=list(dict.fromkeys(SYSTEMS + cases.SYSTEMS)),
                        help="default: kafka and flush, page-cache for 1000p on three brokers, and the others for "
                        "some of the alternating loads, as --plan shows")
    parser.add_argument("--brokers", nargs="+", type=int, choices=list(SIZES), default=list(SIZES),
                        help="cluster sizes (default: both); one broker runs only the throughput and latency loads")
    parser.add_argument("--loads", nargs="+", choices=names + cases.NAMES, default=names)
    parser.add_argument("--rounds", type=int, default=3, help="of the short throughput and latency loads (default 3)")
    parser.add_argument("--seconds", type=positive, help="measured time of a round (default 4, or 3 if it alternates)")
    parser.add_argument("--warm-up", type=positive,
                        help="seconds of load before each measured time (default 1, or 0.5 if it alternates)")
    parser.add_argument("--baseline", type=lambda text: Path(text).resolve(), metavar="BINARY",
                        help="a second Vltava for the alternating rounds, as the system baseline")
    parser.add_argument("--connections", type=int, choices=range(1, 257), metavar="1..256",
                        help="of the cheap client, in the loads that have several (default 8)")
    parser.add_argument("--warm-pages", type=int, choices=range(65), default=6, metavar="GIB",
                        help="free memory to touch before the alternating rounds, for the page cache (default 6)")
    for flag, default, meaning in [
        ("--sustained-seconds", 60, "measured time of the sustained load"),
        ("--kafka-warm-up", 600, "most seconds of warm-up for each Kafka cluster, if the time limit allows"),
        ("--minutes", 26, "time limit; Kafka's warm-up is shortened first, and then rounds are left out"),
    ]:
        parser.add_argument(flag, type=positive, default=default, help=f"{meaning} (default {default})")
    parser.add_argument("--override", type=setting, action="append", default=[], metavar="KEY=VALUE",
                        help="a setting for Vltava's brokers; may be repeated; an empty value leaves it unset")
    parser.add_argument("--perf", nargs="?", const="fp", choices=["fp", "dwarf"],
                        help="profile the brokers during each measured time, with this kind of call graph")
    parser.add_argument("--directory", type=Path, default=Path(tempfile.gettempdir()),
                        help="where the brokers keep their data; use a real disk")
    parser.add_argument("--output", type=Path, default=programs.TARGET / time.strftime("%Y%m%d-%H%M%S"),
                        help="the output directory (default: a new one in target/bench-cluster)")
    parser.add_argument("--report", nargs="+", type=Path, metavar="JSON", help="measure nothing; report saved results")
    parser.add_argument("--plan", action="store_true", help="measure nothing; print the expected time of each part")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    if options.perf and not shutil.which("perf"):
        parser.error("--perf needs perf on the PATH")
    if not options.directory.is_dir():
        parser.error(f"{options.directory} is not a directory")
    if missing := [str(file) for file in options.report or [] if not file.is_file()]:
        parser.error(f"no such file: {', '.join(missing)}")
    if not options.report and (options.output / "results.json").exists():
        parser.error(f"{options.output} already has results")
    if not options.report and not parts(options) and not alternating(options):
        parser.error("none of these loads applies to these systems and numbers of brokers")
    if options.baseline and not (options.baseline.is_file() and os.access(options.baseline, os.X_OK)):
        parser.error(f"{options.baseline} is not a program")
    if cases.BASELINE in (options.systems or []) and not options.baseline:
        parser.error("the system baseline needs --baseline")
    if options.baseline and not any(cases.BASELINE in systems for systems in alternating(options).values()):
        parser.error("no load runs on the baseline; choose alternating loads, and add baseline to --systems")
    if options.connections and not alternating(options):
        parser.error("--connections applies only to the alternating loads")
    try:
        for case in {} if options.plan or options.report else alternating(options):
            device.sysfs(options.directory)
            if case.disk in (cases.Disk.LIMITED, cases.Disk.TWO_LIMITED):
                volume.own_cgroup()
    except RuntimeError as error:
        parser.error(str(error))
    return options


def window(options: argparse.Namespace, warm_up_seconds: float = 1, seconds: float = 4) -> Window:
    """The arguments are the defaults."""
    return Window(options.warm_up or warm_up_seconds, options.seconds or seconds,
                  options.output if options.perf else None, options.perf or "fp")


def alternating(options: argparse.Namespace) -> dict[cases.Case, list[str]]:
    return cases.choose(options.loads, options.systems, bool(options.baseline), options.connections)


def alternating_window(options: argparse.Namespace) -> Window:
    return window(options, warm_up_seconds=0.5, seconds=3)


def alternating_seconds(options: argparse.Namespace) -> float:
    return alternation.expected_seconds(alternating(options), options.rounds, alternating_window(options))


def parts(options: argparse.Namespace) -> list[plan.Part]:
    """Kafka comes last, so that its warm-up gets the time that the others leave."""
    round_seconds = window(options).warm_up_seconds + window(options).seconds
    planned = [
        plan.Part(system, size, {
            load: plan.expected_seconds(system, size, load, options.rounds, round_seconds, options.sustained_seconds)
            for load in loads.ALL if is_chosen(options, system, size, load)})
        for system in reversed(SYSTEMS) for size in sorted(set(options.brokers))
    ]
    return [part for part in planned if part.steps]


def is_chosen(options: argparse.Namespace, system: str, size: int, load: Load) -> bool:
    systems = options.systems or SYSTEMS
    if load.name not in options.loads or system not in systems:
        return False
    if (size == 1 and load not in loads.ON_ONE_BROKER) or (system == KAFKA and load in loads.VLTAVA_ONLY):
        return False
    if system == PAGE_CACHE and not options.systems:
        return size == 3 and load is loads.THOUSAND_PARTITIONS
    # 10,000 partitions take long, so a run of several loads measures them on the default mode only.
    return load is not loads.MANY_PARTITIONS or system == FLUSH or 1 in (len(systems), len(options.loads))


def measure(options: argparse.Namespace) -> Results:
    deadline = time.monotonic() + options.minutes * 60
    programs.build_load_program()
    if loads.ALLOCATIONS.name in options.loads:
        counts.build_allocation_counter()
    description: dict[str, object] = {
        "date": time.strftime("%Y-%m-%d %H:%M"),
        "cores": os.cpu_count(),
        "processor": "".join(re.findall(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())[:1]),
        "load average": round(os.getloadavg()[0], 2),
        "arguments": " ".join(sys.argv[1:]),
    }
    systems = {part.system for part in parts(options)}
    systems |= {system for each in alternating(options).values() for system in each}
    if systems & set(cases.KAFKAS) or cases.JAVA in alternating(options):
        description["Kafka"] = programs.fetch_kafka()
        description["Java"] = subprocess.check_output(["java", "--version"], text=True).splitlines()[0]
    if options.baseline:
        description["baseline"] = subprocess.check_output([options.baseline, "--version"], text=True).strip()
    if systems - {*cases.KAFKAS, cases.BASELINE}:
        description["Vltava"] = subprocess.check_output([binary(), "--version"], text=True).strip()
    results = Results([description])
    run = Run(
        parts=parts(options),
        rounds=options.rounds,
        window=window(options),
        kafka_warm_up_seconds=options.kafka_warm_up,
        directory=Path(tempfile.mkdtemp(dir=options.directory)),
        sustained_seconds=options.sustained_seconds,
        overrides=dict(options.override),
        results=results,
        results_file=options.output / "results.json",
    )
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        run.execute(deadline - alternating_seconds(options))
        if chosen := alternating(options):
            alternation.Alternation(run, chosen, alternating_window(options), options.baseline, options.warm_pages,
                                    deadline).execute()
    except KeyboardInterrupt:
        results.samples.append(Sample("run", "run", error="interrupted"))
    finally:
        print("The measurements have ended. Removing the brokers' data.", flush=True)
        shutil.rmtree(run.directory, ignore_errors=True)
    return results


def main() -> int:
    options = parse_options()
    if not options.report:
        seconds = alternating_seconds(options)
        print(plan.describe(parts(options), options.minutes * 60 - seconds, options.kafka_warm_up), flush=True)
        for case, systems in alternating(options).items():
            print(f"{case.name}: {' '.join(systems)}")
        if seconds:
            print(f"The alternating rounds take about {seconds:.0f} s, without Kafka's warm-up.", flush=True)
    if options.plan:
        return 0
    options.output.mkdir(parents=True, exist_ok=True)
    results = Results.combine(options.report) if options.report else measure(options)
    text = report.markdown(results)
    (options.output / "report.md").write_text(text)
    print(f"\n{text}\nSaved in {options.output}", flush=True)
    if find_spec("matplotlib"):
        from . import plots
        plots.draw(results, options.output)
    else:
        print("No plots: matplotlib is not installed.")
    return int(bool(results.failures()))


if __name__ == "__main__":
    sys.exit(main())
