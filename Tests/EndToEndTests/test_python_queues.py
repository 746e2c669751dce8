"""Queues in the Python library, with both APIs."""

import math

import pytest

import kvd
from node import until
from python_client import Proxy, Synchronous, background


@pytest.fixture
def queue(kv, space):
    queue = kv.log(space).queue("g")
    queue.create(attempts=2)
    return queue


def take_one(queue, **options):
    job, = queue.take(**options)
    return Synchronous(job, queue._loop) if isinstance(queue, Synchronous) else job


def test_a_job_is_retried_until_it_is_dead_and_can_be_requeued(queue):
    assert queue.status() == kvd.QueueStatus(30, 2, True, 0, 0, 0, 0) and queue.add("a") == 1
    first = take_one(queue)
    assert (first.position, first.attempt, first.value) == (1, 1, "a")
    assert first.touch() and queue.take() == queue.take(wait=0.02) == [] and first.retry(0.05)
    second = take_one(queue, wait=10)
    assert second.attempt == 2 and not (first.done() or first.touch() or first.retry()) and second.retry()
    assert [(letter.position, letter.attempt, letter.value) for letter in queue.dead_letters()] == [(1, 2, "a")]
    assert queue.requeue() == 1 and take_one(queue).done() and queue.status().backlog == 0
    queue.delete()
    queue.delete()
    with pytest.raises(kvd.RefusedError, match="no such group"):
        queue.take()


def test_values_arrive_unchanged_and_an_invalid_one_affects_no_other(kv, queue, space):
    values = ["1", "", None, 2**70, {"value": '"}]', "base64": True}]
    kv.log(space, kvd.BYTES).append(b"\xff")
    for value in values:
        queue.add(value)
    invalid, *jobs = queue.take(10)
    assert [job.value for job in jobs] == values
    with pytest.raises(kvd.DecodeError):
        print(invalid.value)
    assert kv.log(space).queue("late").create(start="now").backlog == 0


def test_more_jobs_than_fit_into_a_request_are_acknowledged_listed_and_discarded(kv, queue, space):
    doomed = kv.log(space).queue("doomed")
    doomed.create(attempts=1, timeout=0.001)
    for number in range(300):
        queue.add(number)
    stale = queue.take(ttl=0.001)
    until(lambda: queue.status().age > 0 and not doomed.take(256) and doomed.status().dead == 300, "all are dead")
    assert take_one(queue).position == 1
    jobs = queue.take(256) + stale + queue.take(256)
    with pytest.raises(ValueError, match="another queue"):
        kv.log("other").queue("g").done(jobs)
    assert queue.done(jobs) == stale and queue.done([]) == [] and queue.status().backlog == 1
    assert [letter.value for letter in doomed.dead_letters()] == list(range(300))
    assert (doomed.discard(2), doomed.discard(), doomed.status().dead) == (2, 298, 0)


def test_a_take_whose_response_is_lost_loses_no_job(connect, node, queue, space):
    with Proxy(node) as proxy:
        proxy.on_response = lambda data: proxy.restore() if b'"ticket"' in data else data
        waiting = background(connect(proxy.address).log(space).queue("g").take, wait=math.inf)
        until(lambda: any(b"op=take" in data for data in proxy.requests), "the worker waits")
        queue.add("a")
        assert [(job.value, job.attempt) for job in waiting.result(10)] == [("a", 1)]
        assert sum(b"op=take" in data for data in proxy.requests) > 1


def test_closing_the_client_ends_a_take(connect, node, queue, space):
    with Proxy(node) as proxy:
        kv = connect(proxy.address)
        waiting = background(kv.log(space).queue("g").take, wait=math.inf)
        until(lambda: any(b"op=take" in data for data in proxy.requests), "the worker waits")
        kv.close()
        assert isinstance(waiting.exception(10), kvd.ClosedError)


def test_each_write_can_ask_for_the_disk(queue):
    queue.add("a")
    queue.add("b")
    job = take_one(queue)
    for call in queue.create, queue.take, job.done, job.retry, job.touch, queue.requeue, queue.discard, queue.delete:
        with pytest.raises(kvd.RefusedError, match="data-dir"):
            call(concern="synced")
