//! A minimal WebDriver client. It controls a browser: its pages, its mouse and its keyboard.

#[path = "../../../leasekv-server/tests/server/support/addresses.rs"]
mod addresses;

use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::child;

const BROWSER: &str = "/usr/bin/chromium";
const DRIVER: &str = "/usr/bin/chromedriver";
/// How many times to poll chromedriver, at intervals of 0.1 s, while waiting for it to start.
const ATTEMPTS: usize = 300;

/// A headless browser with one page. Dropping it ends the browser and its driver.
pub(crate) struct Browser {
    driver: Child,
    agent: ureq::Agent,
    base: String,
    /// The directory with the browser's profile. It must exist for as long as the browser runs.
    _profile: tempfile::TempDir,
}

impl Browser {
    /// Starts a browser.
    ///
    /// # Panics
    ///
    /// If no browser is installed.
    pub(crate) fn start() -> Browser {
        let missing = [BROWSER, DRIVER].iter().find(|it| !Path::new(it).exists());
        assert!(missing.is_none(), "{} is missing (Debian: chromium, chromium-driver)", missing.unwrap_or(&""),);
        let port = addresses::free_addresses(1)[0].port();
        let driver = child::command(DRIVER)
            .arg(format!("--port={port}"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("the driver starts");
        let agent = ureq::Agent::config_builder()
            .http_status_as_error(false)
            .timeout_global(Some(Duration::from_secs(120)))
            .proxy(None)
            .build();
        let mut browser = Browser {
            driver,
            agent: agent.into(),
            base: format!("http://127.0.0.1:{port}"),
            _profile: tempfile::tempdir().expect("a directory for the profile"),
        };
        browser.wait_for_driver();
        let profile = browser._profile.path().display().to_string();
        let arguments = [
            "--headless",
            "--no-sandbox",
            "--disable-gpu",
            "--disable-quic",
            "--no-first-run",
            "--disable-background-networking",
            "--disable-component-update",
            "--disable-sync",
            "--disable-dev-shm-usage",
            "--window-size=1280,800",
            &format!("--user-data-dir={profile}"),
        ];
        let session = browser.post(
            "/session",
            json!({"capabilities": {"alwaysMatch": {
                "browserName": "chrome",
                "goog:chromeOptions": {"binary": BROWSER, "args": arguments},
                "goog:loggingPrefs": {"browser": "ALL"},
            }}}),
        );
        let id = session["sessionId"].as_str().expect("a session");
        browser.base = format!("{}/session/{id}", browser.base);
        browser.resize(1280, 800);
        browser
    }

    fn wait_for_driver(&self) {
        for _ in 0..ATTEMPTS {
            if self.agent.get(format!("{}/status", self.base)).call().is_ok() {
                return;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!("the driver does not answer");
    }

    fn post(&self, path: &str, body: Value) -> Value {
        let mut response = self
            .agent
            .post(format!("{}{path}", self.base))
            .send_json(body)
            .unwrap_or_else(|error| panic!("{path}: {error}"));
        let answer: Value = response.body_mut().read_json().expect("an answer in JSON");
        let value = &answer["value"];
        assert!(value["error"].is_null(), "{path}: {value}");
        value.clone()
    }

    /// Sets the size of the page, in CSS pixels.
    pub(crate) fn resize(&self, width: u32, height: u32) {
        self.devtools(
            "Emulation.setDeviceMetricsOverride",
            json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false}),
        );
    }

    /// Tells the page that the user prefers the colour scheme `scheme`, which is `dark` or `light`.
    pub(crate) fn set_color_scheme(&self, scheme: &str) {
        self.devtools(
            "Emulation.setEmulatedMedia",
            json!({"features": [{"name": "prefers-color-scheme", "value": scheme}]}),
        );
        // The browser applies the new colour scheme to the page only when it prepares the next frame.
        self.await_drawn();
    }

    fn devtools(&self, command: &str, parameters: Value) {
        self.post("/goog/cdp/execute", json!({"cmd": command, "params": parameters}));
    }

    /// Opens a file and waits until it is drawn.
    pub(crate) fn open(&self, file: &Path) {
        let url = format!("file://{}", file.display()).replace('%', "%25").replace('#', "%23").replace('?', "%3F");
        self.post("/url", json!({ "url": url }));
        assert_eq!(self.run("return !!window.leasekv"), true, "the page works");
        self.await_drawn();
    }

    /// Measures how long the browser takes to open and draw a file. If the first try is slower than `expected`, returns
    /// the best of three, because the machine may have been busy.
    pub(crate) fn time_to_open(&self, file: &Path, expected: Duration) -> Duration {
        let time = || {
            let begun = Instant::now();
            self.open(file);
            begun.elapsed()
        };
        let first = time();
        match first <= expected {
            true => first,
            false => first.min(time()).min(time()),
        }
    }

    /// Waits for two animation frames, so that all earlier changes to the page have been drawn.
    pub(crate) fn await_drawn(&self) {
        self.run("return new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))");
    }

    /// Runs a script in the page, and returns its result.
    pub(crate) fn run(&self, script: &str) -> Value {
        self.post("/execute/sync", json!({"script": script, "args": []}))
    }

    /// Returns the value of a JavaScript expression that gives a number.
    pub(crate) fn number(&self, script: &str) -> f64 {
        let value = self.run(&format!("return {script}"));
        value.as_f64().unwrap_or_else(|| panic!("{script}: {value} is no number"))
    }

    /// Returns the text of an element as it is shown.
    pub(crate) fn text(&self, selector: &str) -> String {
        let element = self.find(selector);
        let mut response =
            self.agent.get(format!("{}/element/{element}/text", self.base)).call().expect("the text of an element");
        let answer: Value = response.body_mut().read_json().expect("an answer in JSON");
        answer["value"].as_str().expect("a text").to_owned()
    }

    fn find(&self, selector: &str) -> String {
        let found = self.post("/element", json!({"using": "css selector", "value": selector}));
        let id = found.as_object().and_then(|it| it.values().next());
        id.and_then(Value::as_str).expect("an element").to_owned()
    }

    pub(crate) fn click(&self, selector: &str) {
        let element = self.find(selector);
        self.post(&format!("/element/{element}/click"), json!({}));
        self.await_drawn();
    }

    /// Moves the focus to an element, and types a text into it.
    pub(crate) fn type_into(&self, selector: &str, text: &str) {
        let element = self.find(selector);
        self.post(&format!("/element/{element}/value"), json!({ "text": text }));
        self.await_drawn();
    }

    /// Scrolls an element into view, and converts an offset from its top left corner to viewport coordinates.
    fn viewport_point(&self, selector: &str, (x, y): (f64, f64)) -> (i64, i64) {
        let at = self.run(&format!(
            "const e = document.querySelector({selector:?}); e.scrollIntoView({{block: 'center'}}); \
             const box = e.getBoundingClientRect(); return [box.left + {x}, box.top + {y}]"
        ));
        let [x, y] = [0, 1].map(|it| at[it].as_f64().expect("a place").round() as i64);
        (x, y)
    }

    /// Moves the mouse to a point of an element and clicks.
    pub(crate) fn click_at(&self, selector: &str, point: (f64, f64)) {
        let (x, y) = self.viewport_point(selector, point);
        self.pointer(json!([
            {"type": "pointerMove", "duration": 0, "x": x, "y": y},
            {"type": "pointerDown", "button": 0},
            {"type": "pointerUp", "button": 0},
        ]));
    }

    /// Moves the mouse to a point of an element.
    pub(crate) fn hover_at(&self, selector: &str, point: (f64, f64)) {
        let (x, y) = self.viewport_point(selector, point);
        self.pointer(json!([{"type": "pointerMove", "duration": 0, "x": x, "y": y}]));
    }

    /// Presses the mouse button at `point` within an element, and drags `by` pixels to the right.
    pub(crate) fn drag(&self, selector: &str, point: (f64, f64), by: i64) {
        let (x, y) = self.viewport_point(selector, point);
        self.pointer(json!([
            {"type": "pointerMove", "duration": 0, "x": x, "y": y},
            {"type": "pointerDown", "button": 0},
            {"type": "pointerMove", "duration": 50, "x": x + by, "y": y},
            {"type": "pointerUp", "button": 0},
        ]));
    }

    fn pointer(&self, actions: Value) {
        self.post(
            "/actions",
            json!({"actions": [{"type": "pointer", "id": "mouse",
                "parameters": {"pointerType": "mouse"}, "actions": actions}]}),
        );
        self.await_drawn();
    }

    /// Turns the mouse wheel over a point of an element, by a number of pixels. Over a diagram, negative numbers zoom
    /// in.
    pub(crate) fn wheel(&self, selector: &str, point: (f64, f64), by: i64) {
        let (x, y) = self.viewport_point(selector, point);
        self.post(
            "/actions",
            json!({"actions": [{"type": "wheel", "id": "wheel", "actions": [
                {"type": "scroll", "x": x, "y": y, "deltaX": 0, "deltaY": by, "duration": 0}
            ]}]}),
        );
        self.await_drawn();
    }

    /// Returns the errors and warnings that the page has caused in the browser.
    pub(crate) fn console_errors(&self) -> Value {
        self.post("/se/log", json!({"type": "browser"}))
    }

    /// Saves a screenshot, if the variable `LEASEKV_SCREENSHOTS` names a directory.
    pub(crate) fn screenshot(&self, name: &str) {
        let Some(directory) = std::env::var_os("LEASEKV_SCREENSHOTS") else {
            return;
        };
        self.await_drawn();
        let mut response = self.agent.get(format!("{}/screenshot", self.base)).call().expect("a screenshot");
        let answer: Value = response.body_mut().read_json().expect("an answer in JSON");
        let bytes = from_base64(answer["value"].as_str().expect("a picture"));
        let file = PathBuf::from(directory).join(format!("{name}.png"));
        std::fs::write(file, bytes).expect("the picture can be written");
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Close the browser first, because killing the driver would leave the browser running.
        let _ = self.agent.delete(&self.base).call();
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}

fn from_base64(text: &str) -> Vec<u8> {
    let (mut bytes, mut bits, mut held) = (Vec::new(), 0u32, 0);
    for letter in text.bytes() {
        let value = match letter {
            b'A'..=b'Z' => letter - b'A',
            b'a'..=b'z' => letter - b'a' + 26,
            b'0'..=b'9' => letter - b'0' + 52,
            b'+' => 62,
            b'/' => 63,
            _ => continue,
        };
        bits = (bits << 6) | u32::from(value);
        held += 6;
        if held >= 8 {
            held -= 8;
            bytes.push((bits >> held) as u8);
            bits &= (1 << held) - 1;
        }
    }
    bytes
}
