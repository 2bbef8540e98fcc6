"""What needs no peer: arithmetic, tables, configurations, processes. `python3 -m unittest discover`."""

import argparse
import contextlib
import fcntl
import io
import itertools
import json
import os
import pathlib
import sys
import tempfile
import unittest
from unittest import mock

import bare_disk
import bare_reader
import builds
import host
import kafka_site
import loads
import memory
import nats_site
import network
import peers
import processes
import scale
import sparse
import thousand
from comparison import Comparison
from processes import Failed, Servers, Unavailable
from report import COLUMNS, Results, Spread, medians, processor_table, ratio_table, table

FOLDER = pathlib.Path("/data")
MB = next(column for column in COLUMNS if column.title == "MB/s")
P50 = next(column for column in COLUMNS if column.title == "p50 ms")
CPU = next(column for column in COLUMNS if column.title == "with client")


def report(mb: float, server: float = 4.0, client: float = 1.0) -> dict:
    return {"bytes_per_second": mb * 1e6, "records_per_second": mb * 1_000,
            "server_cpu_seconds_per_gb": server, "client_cpu_seconds_per_gb": client}


def latency(records_per_second: float, p50_us: int = 1_000) -> dict:
    return {"records_per_second": records_per_second, "p50_us": p50_us, "p99_us": 2_000, "p999_us": 3_000}


class Scale(unittest.TestCase):
    def test_a_gauge_is_found_by_its_whole_name(self):
        text = '# TYPE highwater_leaders gauge\nhighwater_leaderships_total 7\nhighwater_leaders{node="1"} 334\n'
        self.assertEqual(scale.gauge(text, "highwater_leaders"), 334)
        with self.assertRaises(Failed):
            scale.gauge(text, "highwater_leader")

    def test_partitions_come_in_whole_topics(self):
        with contextlib.redirect_stderr(io.StringIO()) as said, self.assertRaises(SystemExit):
            scale.parse(["--binary", sys.executable, "--partitions", "1500"])
        self.assertIn("a multiple of 1,000", said.getvalue())
        options = scale.parse(["--binary", sys.executable, "--partitions", "0", "--gigabytes", "0"])
        self.assertEqual((options.partitions, options.gigabytes), (0, 0))


class Networks(unittest.TestCase):
    def test_a_row_says_what_is_spoken_and_its_spread(self):
        kind = network.Kind("quic", 9_000, 6_500)
        row = network.show(kind, [report(mb) for mb in (300, 100, 200)])
        self.assertEqual(row.split("  ")[0], "quic, MTU 9000, payloads of 6500")
        self.assertIn("200 [100-300]", row)
        self.assertIn("5.0 [5.0-5.0]", row)
        self.assertNotIn("payloads", network.Kind("tcp", 1_500, 1_452).name)

    def test_each_payload_fits_its_network(self):
        headers = 48
        for kind in network.KINDS:
            self.assertLessEqual(kind.datagram_bytes + headers, kind.mtu)

    def test_a_network_that_cannot_be_made_is_taken_down_again(self):
        done = []

        def run(command):
            done.append([str(word) for word in command])
            if "veth" in command:
                raise Failed("no veth")

        with mock.patch.object(network, "run", run), self.assertRaises(Failed):
            network.Network("n", 1_500)
        made = {words[3] for words in done if words[:3] == ["ip", "netns", "add"]}
        gone = {words[3] for words in done if words[:3] == ["ip", "netns", "delete"]}
        self.assertEqual(made, {"n-switch", "n-0"})
        self.assertEqual(gone, made)


class Sparse(unittest.TestCase):
    def test_ratios_are_of_each_turn_and_none_is_to_nothing(self):
        figures = {"a": [[4, 100, 20, 0], [8, 200, 10, 0], [8, 900, 10, 0]],
                   "b": [[4, 50, 2, 0], [8, 800, 1, 3], [8, 450, 1, 0]]}
        self.assertRegex(sparse.table(500, figures)[-1], r"^b / a +1\.00 \S+ +0\.50 \S+ +0\.10 \S+ +-$")


class Thousand(unittest.TestCase):
    def test_the_ratio_is_of_each_turn_and_not_of_the_medians(self):
        rates = {thousand.FEW: (100, 200, 800), thousand.MANY: (90, 40, 400)}
        reports = {(16_384, "a", partitions): [report(mb) for mb in turns] for partitions, turns in rates.items()}
        self.assertRegex(thousand.table(reports)[1], r"^batches of 16,384, a +200 .* 90 .* 0\.50 \[0\.20-0\.90\]$")


class Builds(unittest.TestCase):
    def test_each_is_loaded_in_another_place_of_every_turn(self):
        turns = [builds.order(["a", "b", "c"], turn) for turn in range(3)]
        self.assertEqual(turns, [["a", "b", "c"], ["b", "c", "a"], ["c", "a", "b"]])

    def test_a_row_for_each_with_its_spread(self):
        head, *rows = builds.table({"before": [report(300), report(100), report(200)], "after": [report(400)]})
        self.assertIn("MB/s", head)
        self.assertIn("200 [100-300]", rows[0])
        self.assertIn("5.00 [5.00-5.00]", rows[1])

    def test_ratios_are_of_each_turn_and_not_of_the_medians(self):
        figures = {"a": [report(it, server=0) for it in (100, 200, 900)], "b": [report(it) for it in (200, 400, 300)]}
        self.assertRegex(builds.table(figures)[-1], r"^b / a +2\.00 \[0\.33-2\.00\] +- ")

    def test_one_name_cannot_mean_two(self):
        for words in (["a=/bin/sh"], ["a=/bin/sh", "a=/bin/true"], ["a=/bin/sh", "b"], ["a=/bin/sh", "b=/none"]):
            with contextlib.redirect_stderr(io.StringIO()) as said, self.assertRaises(SystemExit):
                builds.parse(words)
            self.assertIn("error", said.getvalue())


class Arithmetic(unittest.TestCase):
    def setUp(self):
        self.results = Results(rate=20_000)
        for mb in (300, 100, 200):
            self.results.add("ours", "throughput", report(mb))
        for mb in (50, 80):
            self.results.add("theirs", "throughput", report(mb, server=9.0))

    def test_a_spread_is_median_and_ends(self):
        self.assertEqual(Spread.of([3.0, 1.0, 10.0, 2.0, 4.0]), Spread(3.0, 1.0, 10.0))
        self.assertEqual(Spread.of([1.0, 2.0]).median, 1.5)

    def test_a_ratio_is_ours_by_theirs(self):
        self.assertAlmostEqual(self.results.ratio("ours", "theirs", MB), 200 / 65)
        self.assertAlmostEqual(self.results.ratio("ours", "theirs", CPU), 5 / 10)
        self.assertIsNone(self.results.ratio("ours", "absent", MB))

    def test_who_is_absent_is_in_the_table_with_the_reason(self):
        self.results.absent["kafka"] = "no mvn here"
        text = table(self.results, ["ours", "kafka"])
        self.assertIn("kafka: not measured: no mvn here", text)
        self.assertTrue(any(line.startswith("kafka ") for line in text.splitlines()))
        self.assertIn("not measured: no mvn here", medians(self.results, ["kafka"])[0]["notes"])

    def test_a_measurement_that_failed_is_said_beside_those_that_did_not(self):
        self.results.fail("ours", "throughput", "not acknowledged")
        self.assertIn("ours: throughput failed 1 times, the last: not acknowledged", table(self.results, ["ours"]))
        self.assertIn("200 [100-300]", table(self.results, ["ours"]))

    def test_who_does_not_keep_up_is_said(self):
        self.results.add("theirs", "latency", latency(4_000))
        self.results.add("ours", "latency", latency(19_990))
        text = table(self.results, ["ours", "theirs"])
        self.assertIn("theirs: does not keep up with 20,000 records/s: 4,000 in time", text)
        self.assertNotIn("ours: does not", text)
        self.assertIsNone(self.results.ratio("ours", "theirs", P50))
        self.results.add("both", "latency", latency(20_000, p50_us=500))
        self.assertEqual(self.results.ratio("ours", "both", P50), 2)

    def test_ratios_have_a_row_for_each_pair(self):
        rows = ratio_table(self.results, ["ours"], ["theirs", "absent"]).splitlines()
        self.assertEqual(len(rows), 3)
        self.assertIn("3.08", rows[1])
        self.assertNotRegex(rows[2], r"\d")

    def test_what_the_bare_path_has_is_held_against_ours(self):
        self.results.add(peers.BARE_PATH, "throughput", {"bytes_per_second": 250e6, "cpu_seconds_per_gb": 4.0})
        row = table(self.results, [peers.BARE_PATH]).splitlines()[1]
        self.assertRegex(row, r"bare path +250 \[250-250\] +- +- +4.0 \[4.0-4.0\] +-")
        ratios = ratio_table(self.results, ["ours"], [peers.BARE_PATH]).splitlines()[1]
        self.assertRegex(ratios, r"ours / bare path +0.8 +- +1.25 +-")

    def test_medians_are_json(self):
        line = json.loads(json.dumps(medians(self.results, ["ours"])[0]))
        self.assertEqual(line["throughput: MB/s"], {"median": 200.0, "min": 100.0, "max": 300.0})
        self.assertIsNone(line["latency: p50 ms"])


class KafkaConfiguration(unittest.TestCase):
    def test_three_brokers_are_each_a_controller(self):
        all = [kafka_site.properties(node, 20_000, FOLDER) for node in range(3)]
        voters = "0@127.0.0.1:20003,1@127.0.0.1:20004,2@127.0.0.1:20005"
        self.assertEqual({it["controller.quorum.voters"] for it in all}, {voters})
        self.assertEqual(all[1]["listeners"], "PLAINTEXT://127.0.0.1:20001,CONTROLLER://127.0.0.1:20004")
        self.assertEqual(len({it["log.dirs"] for it in all}), 3)
        self.assertTrue(all[0]["default.replication.factor"] == 3 and all[0]["min.insync.replicas"] == 2)

    def test_flushing_is_as_kafka_has_it_unless_a_topic_says_otherwise(self):
        self.assertFalse([key for key in kafka_site.properties(0, 20_000, FOLDER) if "flush" in key])

    def test_properties_are_lines(self):
        self.assertEqual(kafka_site.properties_text({"a": 1, "b": "c"}), "a=1\nb=c\n")

    def test_a_cluster_id_is_sixteen_bytes_and_no_option(self):
        for _ in range(1_000):
            self.assertRegex(kafka_site.cluster_id(), r"^[A-Za-z0-9_][A-Za-z0-9_-]{21}$")

    def test_without_maven_it_cannot_be_had_and_says_why(self):
        with mock.patch("shutil.which", return_value=None), self.assertRaisesRegex(Unavailable, "no java here"):
            kafka_site.jars(FOLDER, "4.3.0")


class NatsConfiguration(unittest.TestCase):
    def test_one_server_is_no_cluster(self):
        config = json.loads(nats_site.config(0, 1, 20_000, FOLDER, False))
        self.assertEqual(config["jetstream"], {"store_dir": "/data/server-0"})
        self.assertNotIn("cluster", config)

    def test_three_know_each_other(self):
        config = json.loads(nats_site.config(1, 3, 20_000, FOLDER, True))
        self.assertEqual(config["jetstream"]["sync_interval"], "always")
        self.assertEqual(config["cluster"]["routes"], ["nats://127.0.0.1:20003", "nats://127.0.0.1:20005"])
        self.assertEqual((config["listen"], config["cluster"]["listen"]), ("127.0.0.1:20001", "127.0.0.1:20004"))

    def test_an_answer_is_found_behind_what_else_the_server_says(self):
        said = io.BytesIO(b'INFO {}\r\nPING\r\nMSG _INBOX.highwater.manage 1 8\r\n{"a": 1}\r\n')
        replies = io.BytesIO()
        self.assertEqual(nats_site.answer(io.BufferedReader(said), replies), {"a": 1})
        self.assertEqual(replies.getvalue(), b"PONG\r\n")
        with self.assertRaisesRegex(Failed, "Authorization"):
            nats_site.answer(io.BufferedReader(io.BytesIO(b"-ERR 'Authorization Violation'\r\n")), replies)

    def test_a_refusal_is_an_error(self):
        with self.assertRaisesRegex(Failed, "stream not found"):
            nats_site.checked({"error": {"code": 404, "description": "stream not found"}})


class Loads(unittest.TestCase):
    def test_latency_is_of_one_producer_at_a_rate(self):
        load = loads.Load(1_024, 6, 4, 1.0, 3.0)
        words = [str(word) for word in loads.produce_flags(load)]
        self.assertIn("--producers 4 --batch-bytes 1048576 --linger-ms 5", " ".join(words))
        self.assertNotIn("--rate", words)
        paced = loads.Load(1_024, 6, 4, 1.0, 3.0, rate=20_000)
        self.assertIn("--rate 20000 --producers 1", " ".join(str(word) for word in loads.produce_flags(paced)))

    def test_figures_are_the_last_line(self):
        self.assertEqual(loads.last_line('{"durability":"x"}\n{"records":1}\n'), {"records": 1})
        with self.assertRaises(Failed):
            loads.last_line("")

    def test_a_second_reader_waits_until_the_writes_are_long_over(self):
        site = mock.Mock(bootstrap="a:1")
        site.servers.pids = []
        driver, clock = loads.KafkaDriver("highwater", site, "synced", {}), mock.Mock()
        clock.monotonic.side_effect = [10, 10.25, 12, 12.5]
        with mock.patch("loads.run", return_value="{}"), mock.patch("loads.time", clock):
            for topic in "aaab":
                driver.consume(topic)
        self.assertEqual(clock.sleep.call_args_list, [mock.call(0.75), mock.call(0)])

    def test_a_topic_is_loaded_when_every_broker_knows_it(self):
        site, asked = mock.Mock(bootstrap="a:1,b:2"), []

        def run(words, **_):
            if words[2:4] == ["topic", "describe"]:
                asked.append(words[words.index("--bootstrap") + 1])
                if asked == ["a:1", "b:2"]:
                    raise Failed("topic t does not exist")
            return "{}"

        site.servers.pids = []
        with mock.patch("loads.run", run):
            loads.KafkaDriver("highwater", site, "", {}).prepare("t", loads.Load(1_024, 6, 4, 1.0, 3.0))
        self.assertEqual(asked, ["a:1", "b:2", "b:2"])

    def test_warming_goes_on_until_the_compilers_are_idle_under_each_driver(self):
        self.assertEqual(len(self.warmed([0.5] * 7 + [0.01, 0.2, 0.01, 0.01, 0.01])), 11)
        self.assertEqual(len(self.warmed([0] * 9)), loads.WARM_UP_SLICES_MIN)
        self.assertIn("NOT WARM", self.warmed([0.5] * loads.WARM_UP_SLICES_MAX)[-1])

    def test_a_slice_that_fails_warms_too(self):
        said = self.warmed([0] * 9, Failed("not acknowledged"))
        self.assertIn("warm-up 1 failed: not acknowledged", said)
        self.assertEqual(len(said), loads.WARM_UP_SLICES_MIN)

    def warmed(self, compiling: list[float], *first) -> list[str]:
        """What is said of slices of a second, in which compilers take so much."""
        driver, said = mock.Mock(), []
        driver.site.compiling_seconds.side_effect = [seconds for share in compiling for seconds in (0, share)]
        driver.produce.side_effect = itertools.chain(first, itertools.repeat({"bytes_per_second": 1e8}))
        with mock.patch("time.monotonic", side_effect=itertools.count()):
            loads.warm([driver, driver], loads.Load(1_024, 6, 4, 1.0, 3.0), said.append)
        return said


class Turns(unittest.TestCase):
    """The order of a comparison, and what becomes of failures, with drivers that only say so."""

    def setUp(self):
        self.order = []
        self.folder = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        for target, fake in {"peers.highwater": self.highwater, "peers.nats": self.nats, "comparison.say": mock.Mock(),
                             "comparison.run": mock.Mock(), "peers.kafka": self.kafka}.items():
            patch = mock.patch(target, fake)
            patch.start()
            self.addCleanup(patch.stop)
        self.drivers = {name: self.driver(name) for name in peers.PEERS}

    def driver(self, name: str) -> mock.Mock:
        driver = mock.Mock()
        driver.produce.side_effect = lambda topic, load: self.order.append(name) or report(10) | latency(19_990)
        driver.consume.return_value = report(20)
        driver.site.folder = self.folder
        return driver

    @contextlib.contextmanager
    def highwater(self, options):
        yield self.drivers

    @contextlib.contextmanager
    def nats(self, options, name):
        yield self.drivers

    @contextlib.contextmanager
    def kafka(self, options, load):
        raise Unavailable("no mvn here")
        yield

    def compare(self, *names: str, runs: int = 1, files: str = "fresh") -> Comparison:
        options = argparse.Namespace(only=names, runs=runs, rate=20_000, record_bytes=1_024, partitions=6,
                                     producers=4, warm_up=1.0, seconds=3.0, linger_ms=0.25, kafka_linger_ms=1,
                                     files=files, binary="highwater", dir=self.folder)
        comparison = Comparison(options)
        comparison.measure()
        return comparison

    def test_runs_are_interleaved_and_each_begins_with_another(self):
        self.compare("highwater tcp", "highwater quic", "nats r1", runs=2)
        once = [name for pair in zip(self.order[::2], self.order[1::2]) for name in set(pair)]
        self.assertEqual(once, ["highwater tcp", "highwater quic", "nats r1", "nats r1", "highwater quic", "highwater tcp"])

    def test_steady_files_are_filled_for_longer_than_a_run_and_for_each_of_ours(self):
        self.compare(*peers.OURS, "nats r1", files="steady")
        for name, expected in (("highwater tcp", [4, 4.8, 4, 4]), ("highwater quic", [4, 4.8, 4, 4]), ("nats r1", [4, 4])):
            sent = [call.args[1] for call in self.drivers[name].produce.call_args_list]
            self.assertEqual([load.warm_up + load.seconds for load in sent], expected, name)

    def test_one_reader_at_the_tail_and_four_have_a_column_each(self):
        driver = self.drivers["highwater tcp"]
        driver.__class__ = loads.KafkaDriver
        driver.tail.side_effect = lambda topic, load, readers: report(10 * readers)
        results = self.compare("highwater tcp").results
        tails = {it.title: results.spread("highwater tcp", it).median for it in COLUMNS if "tail" in it.title}
        self.assertEqual(tails, {"tail MB/s": 10, "four tails MB/s": 40})

    def test_who_cannot_be_had_is_said_and_the_others_are_measured(self):
        results = self.compare("highwater tcp", "kafka", "kafka synced").results
        self.assertEqual(results.absent, {"kafka": "no mvn here", "kafka synced": "no mvn here"})
        self.assertEqual(results.spread("highwater tcp", MB).median, 10.0)

    def test_a_failure_ends_neither_the_turn_nor_the_run(self):
        self.drivers["nats r1"].consume.side_effect = Failed("i/o timeout")
        self.drivers["nats r3"].prepare.side_effect = Failed("no suitable peers")
        comparison = self.compare("nats r1", "nats r3", "highwater tcp")
        self.assertEqual(comparison.results.kept_up("nats r1"), 19_990 / 20_000)
        self.assertEqual(comparison.results.failures[("nats r1", "consume")], ["i/o timeout"])
        self.assertEqual(len(comparison.results.failures[("nats r3", "prepare")]), 2)
        self.assertIsNotNone(comparison.results.spread("highwater tcp", MB))
        self.assertEqual([line["kind"] for line in comparison.lines].count("failure"), 3)

    def test_the_bare_path_takes_turns_with_highwater(self):
        self.assertEqual(peers.chosen(["kafka", "highwater tcp"]),
                         ["highwater tcp", peers.BARE_PATH, peers.BARE_DISK, "kafka"])
        self.assertEqual(peers.chosen(["kafka"]), ["kafka"])
        said = {"mb_per_second": {"median": 250.0}, "cpu_seconds_per_gb": {"median": 4.0}, "latency": {}}
        with mock.patch("loads.run", return_value=json.dumps(said)) as run:
            results = self.compare("highwater tcp", peers.BARE_PATH, runs=2).results
        self.assertEqual(results.spread(peers.BARE_PATH, MB), Spread(250.0, 250.0, 250.0))
        words = " ".join(map(str, run.call_args.args[0]))
        self.assertIn("bench limits pipeline --dir", words)
        self.assertIn("--files fresh --runs 1 --warm-up 1.0 --seconds 3.0", words)

    def test_the_bare_disk_counts_a_third_of_what_is_durable_in_its_time(self):
        offsets, pwrite = [], os.pwrite

        def write(descriptor, data, offset):
            self.assertTrue(fcntl.fcntl(descriptor, fcntl.F_GETFL) & os.O_DSYNC)
            offsets.append(offset // bare_disk.WRITE_BYTES)
            return pwrite(descriptor, data, offset)

        # Each write takes a second: two fill the file, one warms up, three count.
        clock = mock.Mock(monotonic=lambda: len(offsets))
        cost = {"processors": 2, "host_seconds_per_gb": 1.5}
        with (mock.patch.multiple(bare_disk, FILES=1, WRITES_A_FILE=2, time=clock), mock.patch("os.pwrite", write),
              mock.patch.object(bare_disk.BareDisk, "host_cost", return_value=cost)):
            comparison = self.compare(peers.BARE_DISK)
        results = comparison.results
        self.assertEqual(offsets, [0, 1] * 3)
        self.assertAlmostEqual(results.spread(peers.BARE_DISK, MB).median, bare_disk.WRITE_BYTES / 3e6)
        self.assertIsNone(results.spread(peers.BARE_DISK, CPU))
        with contextlib.redirect_stdout(io.StringIO()) as printed:
            comparison.print()
        self.assertIn("the host takes 1.50 [1.50-1.50] s", printed.getvalue())

    def test_the_hosts_cost_is_what_it_takes_beyond_that_of_a_machine_that_writes_nothing(self):
        machine = {"now": 0, "stolen": 0}

        def passes(seconds: float, stolen: float) -> None:
            machine["now"] += seconds
            machine["stolen"] += seconds * stolen

        # Neighbours take a quarter of a processor. Each write takes a second, and half a processor more.
        clock = mock.Mock(monotonic=lambda: machine["now"], sleep=lambda seconds: passes(seconds, 0.25))
        with (mock.patch.multiple(bare_disk, FILES=1, time=clock),
              mock.patch("os.pwrite", lambda *_: passes(1, 0.75) or bare_disk.WRITE_BYTES),
              mock.patch("host.stolen_seconds", lambda: machine["stolen"])):
            cost = bare_disk.BareDisk(self.folder).host_cost(loads.Load(1_024, 6, 4, 1, 3))
        self.assertEqual(cost["processors"], len(host.processors()) - 0.25)
        self.assertAlmostEqual(cost["host_seconds_per_gb"], 0.5 / (bare_disk.WRITE_BYTES / 3e9))

    def test_steal_counts_of_the_processors_that_may_be_used(self):
        stat = mock.Mock(read_text=lambda: "cpu  1 2 3 4 5 6 7 700 9 10\ncpu0 1 2 3 4 5 6 7 100 9 10\n"
                                           "cpu1 1 2 3 4 5 6 7 200 9 10\ncpu10 1 2 3 4 5 6 7 400 9 10\nctxt 5\n")
        with mock.patch.multiple(host, STAT=stat, processors=lambda: {0, 1}):
            self.assertEqual(host.stolen_seconds(), 300 / os.sysconf("SC_CLK_TCK"))

    def test_each_processor_has_a_loop_that_gives_way_and_is_ended(self):
        with tempfile.TemporaryDirectory() as folder, host.never_idle(pathlib.Path(folder)) as loops:
            self.assertCountEqual(map(os.sched_getaffinity, loops.pids), [{it} for it in host.processors()])
            self.assertEqual(set(map(os.sched_getscheduler, loops.pids)), {os.SCHED_IDLE})
        self.assertNotIn(None, [loop.process.returncode for loop in loops.all])

    def test_processors_allow_what_is_left_of_them_by_all_that_a_gb_costs(self):
        results = Results(20_000)
        results.add("ours", "throughput", report(300, server=2, client=1))
        said = processor_table(results, ["ours", "failed"], [{"processors": 1.6, "host_seconds_per_gb": 1}])
        self.assertEqual([line.split() for line in said.splitlines()[2:]], [["ours", "4.0", "400", "0.75"]])

    def test_a_bare_disk_that_cannot_be_written_says_where(self):
        with self.assertRaisesRegex(Failed, "below /nowhere: No such file"):
            bare_disk.BareDisk(pathlib.Path("/nowhere")).measure(loads.Load(1_024, 6, 4, 1, 3))

    def test_kafka_lingers_as_it_is_told_whatever_highwater_does(self):
        site = lambda options, load: contextlib.nullcontext(self.drivers)
        self.drivers["kafka"].site.servers.pids = []
        with mock.patch("peers.kafka", site):
            self.compare("highwater tcp", "kafka")
        for name, linger_ms in (("highwater tcp", 0.25), ("kafka", 1)):
            self.assertEqual(self.drivers[name].produce.call_args.args[1].linger_ms, linger_ms)

    def test_the_bare_path_is_sent_the_batches_that_a_producer_makes(self):
        said = {"mb_per_second": {"median": 10.24}, "latency": {"p50_us": 900}}
        load = loads.Load(1_024, 6, 4, 1, 3, rate=20_000, linger_ms=1.75)
        with mock.patch("loads.run", return_value=json.dumps(said)) as run:
            report = loads.BarePath(FOLDER, FOLDER, "fresh").latency(load)
        self.assertEqual(run.call_args.args[0][-6:], ["--rate", 500, "--batch-records", 40, "--batch-bytes", 40_960])
        self.assertEqual(report, {"p50_us": 900, "records_per_second": 10_000})

    def test_a_linger_may_be_less_than_a_millisecond(self):
        said = {"mb_per_second": {"median": 1}, "latency": {}}
        for linger_ms, batches in ((0.2, 2_000), (0, 4_000)):
            load = loads.Load(1_024, 6, 4, 1, 3, rate=20_000, linger_ms=linger_ms)
            with mock.patch("loads.run", return_value=json.dumps(said)) as run:
                loads.BarePath(FOLDER, FOLDER, "fresh").latency(load)
            self.assertEqual(run.call_args.args[0][-6:-4], ["--rate", batches])

    def test_each_measurement_has_a_topic_that_is_removed(self):
        self.compare("highwater tcp")
        driver = self.drivers["highwater tcp"]
        made = [call.args[0] for call in driver.prepare.call_args_list]
        self.assertEqual(made, [call.args[0] for call in driver.remove.call_args_list])
        self.assertEqual(len(set(made)), 2)


class Processes(unittest.TestCase):
    def test_servers_are_ended_whatever_happens(self):
        with tempfile.TemporaryDirectory() as folder:
            with self.assertRaises(KeyboardInterrupt), Servers() as servers:
                for number in range(2):
                    servers.start(["sleep", "600"], pathlib.Path(folder) / f"{number}.log")
                self.assertGreaterEqual(processes.cpu_seconds(servers.pids), 0)
                raise KeyboardInterrupt
            self.assertTrue(all(server.process.poll() is not None for server in servers.all))
            with self.assertRaisesRegex(Failed, "has ended"):
                processes.cpu_seconds(servers.pids)

    def test_a_server_that_ended_says_what_it_said(self):
        with tempfile.TemporaryDirectory() as folder, Servers() as servers:
            servers.start(["sh", "-c", "echo no such disk; exit 3"], pathlib.Path(folder) / "log")
            with self.assertRaisesRegex(Failed, "ended with 3: no such disk"):
                processes.wait_for("it", lambda: servers.have_printed("ready"))

    def test_a_command_that_fails_says_why(self):
        with self.assertRaisesRegex(Failed, "because"):
            processes.run(["sh", "-c", "echo because >&2; exit 1"])
        with self.assertRaisesRegex(Failed, "is not there"):
            processes.run(["/no/such/program"])
        with self.assertRaisesRegex(Failed, "longer than"):
            processes.run([sys.executable, "-c", "input()"], seconds=0.1, stdin=self.silence())

    def silence(self) -> int:
        reader, writer = os.pipe()
        self.addCleanup(os.close, reader)
        self.addCleanup(os.close, writer)
        return reader

    def test_a_folder_has_what_its_files_take(self):
        with tempfile.TemporaryDirectory() as folder:
            below = pathlib.Path(folder) / "a/b"
            below.mkdir(parents=True)
            self.assertEqual(processes.disk_bytes(pathlib.Path(folder)), 0)
            with (below / "file").open("wb") as file:
                os.posix_fallocate(file.fileno(), 0, 1 << 20)
            self.assertGreaterEqual(processes.disk_bytes(pathlib.Path(folder)), 1 << 20)

    def test_times_are_found_behind_any_name(self):
        self.assertEqual(processes.ticks("7 (a) b (c)) S 1 7 7 0 -1 4194560 1 2 3 4 250 50 6 7 20 0 1"), 300)

    def test_threads_are_told_apart_by_their_names(self):
        name = pathlib.Path("/proc/self/comm").read_text().strip()
        while not processes.cpu_seconds([os.getpid()]) > 0.05:
            pass
        self.assertGreater(processes.thread_seconds([os.getpid()], name), 0)
        self.assertEqual(processes.thread_seconds([os.getpid()], "CompilerThre"), 0)

    def test_a_port_that_is_taken_is_not_free(self):
        import socket
        with socket.create_server(("127.0.0.1", 0)) as taken:
            self.assertFalse(processes.is_free(taken.getsockname()[1]))


class TouchedMemory(unittest.TestCase):
    def setUp(self):
        self.free, self.taken = 100 * memory.PIECE_BYTES, 0
        self.reserve = memory.Reserve(10 * memory.PIECE_BYTES, lambda: self.free - self.taken, self.piece)

    def piece(self) -> mock.Mock:
        self.free -= memory.PIECE_BYTES

        def close() -> None:
            self.free += memory.PIECE_BYTES

        return mock.Mock(close=close)

    def held_while_others_have(self, pieces: float) -> int:
        self.taken = pieces * memory.PIECE_BYTES
        self.reserve.balance()
        return len(self.reserve.pieces)

    def test_as_much_is_given_as_others_take_and_taken_again_behind_them(self):
        held = [self.held_while_others_have(pieces) for pieces in (0, 0.5, 1, 4, 50, 4, 4, -50)]
        self.assertEqual(held, [10, 9, 9, 6, 0, 4, 4, 10])

    def test_a_piece_is_in_memory(self):
        before = scale.own_bytes([os.getpid()])
        with memory.touched_piece():
            self.assertGreater(scale.own_bytes([os.getpid()]) - before, 0.9 * memory.PIECE_BYTES)


class BareReader(unittest.TestCase):
    def test_files_are_sent_whole_and_again_at_the_rate(self):
        content, sent, slept = os.urandom(bare_reader.PIECE_BYTES * 3 // 2), bytearray(), []
        clock = mock.Mock(monotonic=lambda: sum(slept), sleep=slept.append)
        with tempfile.TemporaryDirectory() as folder, mock.patch("bare_reader.time", clock):
            file = pathlib.Path(folder) / "file"
            file.write_bytes(content)
            bare_reader.send(mock.Mock(sendall=sent.extend), [file], rate=bare_reader.PIECE_BYTES, until=2)
        self.assertEqual(slept, [1, 0.5, 1])
        self.assertTrue(sent == 2 * content)


if __name__ == "__main__":
    unittest.main()
