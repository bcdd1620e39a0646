"""Queries on a connection that the agent closes. A mock agent makes that race certain."""

import contextlib
import http.server
import subprocess
import threading

import pytest

from conftest import COMMANDS, OVER_HTTP
from processes import DEADLINE

pytestmark = pytest.mark.parametrize("language", OVER_HTTP)


class Connection(http.server.BaseHTTPRequestHandler):
    """Answers the server's number of queries, and closes the connection at the next one."""

    protocol_version = "HTTP/1.1"
    answered = 0

    def do_GET(self):
        if self.answered == self.server.answers:
            self.server.closed += 1
            self.close_connection = True
            return

        self.answered += 1
        body = b'{"writer":null}'
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@contextlib.contextmanager
def mock_agent(answers):
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Connection) as server:
        server.answers, server.closed = answers, 0
        threading.Thread(target=server.serve_forever).start()
        try:
            yield server
        finally:
            server.shutdown()


def query(language, agent):
    command = [*COMMANDS[language], "writer", f"http://127.0.0.1:{agent.server_port}", "leader"]
    result = subprocess.run(command, timeout=DEADLINE, capture_output=True, text=True, check=True)
    return result.stdout.split()


def test_query_is_repeated_if_a_reused_connection_closes(language):
    with mock_agent(answers=1) as agent:
        assert query(language, agent) == ["none", "none", "none", "released"]
        assert agent.closed > 0


def test_query_fails_if_a_new_connection_closes(language):
    with mock_agent(answers=0) as agent:
        assert query(language, agent) == ["unavailable"]
        assert agent.closed == 1
