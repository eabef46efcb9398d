"""Flask-Session: a page that counts a browser's visits."""

from flask import Flask, session
from flask_session import Session
from members import connect

app = Flask(__name__)
app.config.update(TESTING=True, SESSION_TYPE="redis", SESSION_REDIS=connect())
Session(app)


@app.route("/")
def visits() -> str:
    session["visits"] = session.get("visits", 0) + 1
    return str(session["visits"])


browser = app.test_client()


def use() -> None:
    before = int(browser.get("/").text)
    assert int(browser.get("/").text) == before + 1
