//! Headless Chromium, driven by the DevTools protocol.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::{SinkExt as _, StreamExt as _};
use holdline_cluster_tests::peers::Program;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::Message;

/// A browser with one tab.
pub(super) struct Browser {
    socket: WebSocketStream<TcpStream>,
    session: Option<Value>,
    last: u64,
    /// Every URL that the tab has requested.
    pub(super) requests: Vec<String>,
    /// Exceptions, script dialogs and Content-Security-Policy violations.
    pub(super) errors: Vec<String>,
    /// Whether the question about discarding a form's entries is expected, and is confirmed.
    pub(super) accepts_leaving: bool,
    _program: Program,
}

impl Browser {
    pub(super) async fn start(dir: &Path) -> Self {
        let profile = dir.join("chromium");
        let end = Instant::now() + TIMEOUT;
        let mut command = Command::new("chromium");
        command.args(FLAGS.split(' ')).arg(format!("--user-data-dir={}", profile.display()));
        command.arg("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*");
        let log = dir.join("chromium.log");
        let program = Program::start("chromium", "chromium", &mut command, &log).unwrap();
        let socket = loop {
            let text =
                std::fs::read_to_string(profile.join("DevToolsActivePort")).unwrap_or_default();
            if let Some((port, path)) = text.split_once('\n') {
                let stream = TcpStream::connect(format!("127.0.0.1:{port}")).await.unwrap();
                let url = format!("ws://127.0.0.1:{port}{path}");
                break tokio_tungstenite::client_async(url, stream).await.unwrap().0;
            }
            assert!(Instant::now() < end, "{}", program.printed());
            sleep(POLL_INTERVAL).await;
        };
        let (requests, errors, accepts_leaving) = Default::default();
        let mut tab = Self {
            socket,
            session: None,
            last: 0,
            requests,
            errors,
            accepts_leaving,
            _program: program,
        };
        let mut target = tab.call("Target.createTarget", json!({"url": "about:blank"})).await;
        target["flatten"] = true.into();
        tab.session = Some(tab.call("Target.attachToTarget", target).await["sessionId"].take());
        for domain in ["Page", "Network", "Log", "Runtime"] {
            tab.call(&format!("{domain}.enable"), json!({})).await;
        }
        tab.screen(1280, "light").await;
        tab
    }

    pub(super) async fn open(&mut self, url: &str) {
        self.call("Page.navigate", json!({"url": url})).await;
    }

    /// Evaluates an expression. Returns `null` if it throws or the page navigates away.
    pub(super) async fn eval(&mut self, script: &str) -> Value {
        let params = json!({"expression": script, "returnByValue": true, "awaitPromise": true});
        self.send("Runtime.evaluate", params).await["result"]["result"]["value"].clone()
    }

    /// Waits until a visible element matches the selector and contains the text.
    pub(super) async fn wait_for(&mut self, selector: &str, text: &str) {
        self.with(selector, text, "").await;
    }

    pub(super) async fn click(&mut self, selector: &str, text: &str) {
        self.with(selector, text, "it.click()").await;
    }

    /// Types at the end of a field.
    pub(super) async fn write(&mut self, selector: &str, text: &str) {
        self.with(selector, "", "it.focus(); it.selectionStart = it.value.length").await;
        self.call("Input.insertText", json!({"text": text})).await;
    }

    /// Replaces the text of a field, or chooses an option of a list.
    pub(super) async fn set(&mut self, selector: &str, value: &str) {
        self.with(selector, "", "it.focus(); it.select?.()").await;
        let choose = format!(
            "{{ const it = document.activeElement; if (it.options) {{ it.value = {}; \
             it.dispatchEvent(new Event('input', {{ bubbles: true }})) }}; !!it.options }}",
            json!(value)
        );
        if self.eval(&choose).await != true {
            self.call("Input.insertText", json!({"text": value})).await;
        }
    }

    /// Chooses a file in a file field.
    pub(super) async fn attach(&mut self, selector: &str, file: &Path) {
        self.wait_for(selector, "").await;
        let expression = format!("document.querySelector({})", json!(selector));
        let field = self.call("Runtime.evaluate", json!({"expression": expression})).await;
        let files = json!({"objectId": field["result"]["objectId"], "files": [file]});
        self.call("DOM.setFileInputFiles", files).await;
    }

    /// Clicks the middle of an element with the mouse.
    pub(super) async fn point(&mut self, selector: &str) {
        let locate =
            "it.scrollIntoView({block: 'center'}); window.box = it.getBoundingClientRect()";
        self.with(selector, "", locate).await;
        let mut event = self.eval("({x: box.x + box.width / 2, y: box.y + box.height / 2})").await;
        event["button"] = "left".into();
        event["clickCount"] = 1.into();
        for kind in ["mousePressed", "mouseReleased"] {
            event["type"] = kind.into();
            self.call("Input.dispatchMouseEvent", event.clone()).await;
        }
    }

    /// Clicks a button, and returns the file that the browser saves at `path`.
    pub(super) async fn download(&mut self, button: &str, path: &Path) -> String {
        let behavior = json!({"behavior": "allow", "downloadPath": path.parent()});
        self.call("Browser.setDownloadBehavior", behavior).await;
        self.click("button", button).await;
        let end = Instant::now() + TIMEOUT;
        loop {
            match std::fs::read_to_string(path) {
                Ok(text) if !text.is_empty() => return text,
                _ => assert!(Instant::now() < end, "no download: {:#?}", self.errors),
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) async fn press(&mut self, keys: &[&str]) {
        for &key in keys {
            let (text, code) = match key {
                "Enter" => ("\r", 13),
                "Tab" => ("", 9),
                _ => (key, 0),
            };
            for kind in ["keyDown", "keyUp"] {
                let event =
                    json!({"type": kind, "key": key, "text": text, "windowsVirtualKeyCode": code});
                self.call("Input.dispatchKeyEvent", event).await;
            }
        }
    }

    /// Runs the checks in `accessible.js` at two widths and in both themes. If
    /// `HOLDLINE_SCREENSHOTS` names a directory, saves screenshots and the HTML there.
    pub(super) async fn inspect(&mut self, name: &str) {
        for (width, theme) in [(360, "dark"), (1280, "dark"), (1280, "light")] {
            self.screen(width, theme).await;
            let found = self.eval(include_str!("accessible.js")).await;
            let found = found.as_array().unwrap().iter();
            self.errors.extend(found.map(|fault| format!("{name}, {width} px, {theme}: {fault}")));
            if let Ok(dir) = std::env::var("HOLDLINE_SCREENSHOTS") {
                self.eval("document.getElementById('toast').replaceChildren()").await;
                let height = self.eval("document.documentElement.scrollHeight").await;
                let clip = json!({"x": 0, "y": 0, "width": width, "height": height, "scale": 1});
                let whole = json!({"clip": clip, "captureBeyondViewport": true});
                let shot = self.call("Page.captureScreenshot", whole).await;
                let picture = STANDARD.decode(shot["data"].as_str().unwrap()).unwrap();
                std::fs::write(format!("{dir}/{name}-{width}-{theme}.png"), picture).unwrap();
                let html =
                    self.eval("'<!DOCTYPE html>' + document.documentElement.outerHTML").await;
                std::fs::write(format!("{dir}/{name}.html"), html.as_str().unwrap()).unwrap();
            }
        }
    }

    pub(super) async fn screen(&mut self, width: u32, theme: &str) {
        let size = json!({"width": width, "height": 860, "deviceScaleFactor": 1, "mobile": false});
        self.call("Emulation.setDeviceMetricsOverride", size).await;
        let features = json!({"features": [
            {"name": "prefers-color-scheme", "value": theme},
            {"name": "prefers-reduced-motion", "value": "reduce"},
        ]});
        self.call("Emulation.setEmulatedMedia", features).await;
    }

    async fn with(&mut self, selector: &str, text: &str, then: &str) {
        let script = format!(
            "{{ const it = [...document.querySelectorAll({})].find(it => it.checkVisibility() && \
             it.textContent.includes({})); if (it) {{ {then} }}; !!it }}",
            json!(selector),
            json!(text),
        );
        let end = Instant::now() + TIMEOUT;
        while self.eval(&script).await != true {
            if Instant::now() > end {
                let page = self.eval("document.body.innerText").await;
                panic!("no {selector} with {text:?} in {page}\n{:#?}", self.errors);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn call(&mut self, method: &str, params: Value) -> Value {
        let mut response = self.send(method, params).await;
        assert!(response["error"].is_null(), "{method}: {response}");
        response["result"].take()
    }

    async fn send(&mut self, method: &str, params: Value) -> Value {
        self.last += 1;
        let mut request = json!({"id": self.last, "method": method, "params": params});
        if let Some(session) = &self.session {
            request["sessionId"] = session.clone();
        }
        self.socket.send(Message::text(request.to_string())).await.unwrap();
        loop {
            let message =
                timeout(TIMEOUT, self.socket.next()).await.expect(method).unwrap().unwrap();
            let message: Value = message.to_text().unwrap().parse().unwrap();
            let text = &message["params"];
            match message["method"].as_str() {
                None if message["id"] == self.last => return message,
                Some("Network.requestWillBeSent") => {
                    self.requests.push(text["request"]["url"].as_str().unwrap().to_owned());
                }
                Some("Page.javascriptDialogOpening") if self.accepts_leaving => {
                    let accept = json!({
                        "id": 0, "sessionId": self.session,
                        "method": "Page.handleJavaScriptDialog", "params": {"accept": true},
                    });
                    self.socket.send(Message::text(accept.to_string())).await.unwrap();
                }
                Some("Log.entryAdded") if text["entry"]["source"] != "security" => {}
                Some(
                    "Log.entryAdded" | "Runtime.exceptionThrown" | "Page.javascriptDialogOpening",
                ) => {
                    self.errors.push(text.to_string());
                }
                _ => {}
            }
        }
    }
}

const FLAGS: &str = "--headless --no-sandbox --disable-gpu --disable-dev-shm-usage --no-first-run \
    --no-startup-window --disable-extensions --disable-background-networking --disable-component-update \
    --no-proxy-server --hide-scrollbars --disable-lcd-text --font-render-hinting=none \
    --ignore-certificate-errors --remote-debugging-port=0";
const TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(200);
