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

/// One tab.
pub(super) struct Browser {
    socket: WebSocketStream<TcpStream>,
    session: Option<Value>,
    last: u64,
    /// Every URL that it has asked for.
    pub(super) asked: Vec<String>,
    /// Exceptions, dialogs of scripts, and violations of the Content-Security-Policy.
    pub(super) faults: Vec<String>,
    _program: Program,
}

impl Browser {
    pub(super) async fn start(folder: &Path) -> Self {
        let (profile, end) = (folder.join("chromium"), Instant::now() + PATIENCE);
        let mut command = Command::new("chromium");
        command.args(FLAGS.split(' ')).arg(format!("--user-data-dir={}", profile.display()));
        command.arg("--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.*");
        let log = folder.join("chromium.log");
        let program = Program::start("chromium", "chromium", &mut command, &log).unwrap();
        let socket = loop {
            let told =
                std::fs::read_to_string(profile.join("DevToolsActivePort")).unwrap_or_default();
            if let Some((port, path)) = told.split_once('\n') {
                let stream = TcpStream::connect(format!("127.0.0.1:{port}")).await.unwrap();
                let url = format!("ws://127.0.0.1:{port}{path}");
                break tokio_tungstenite::client_async(url, stream).await.unwrap().0;
            }
            assert!(Instant::now() < end, "{}", program.said());
            sleep(LOOK_EVERY).await;
        };
        let (asked, faults) = Default::default();
        let mut tab = Self { socket, session: None, last: 0, asked, faults, _program: program };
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

    /// The value of an expression; `null` if it throws, or the page is left meanwhile.
    pub(super) async fn eval(&mut self, script: &str) -> Value {
        let asked = json!({"expression": script, "returnByValue": true, "awaitPromise": true});
        self.send("Runtime.evaluate", asked).await["result"]["result"]["value"].clone()
    }

    /// Waits until an element is shown that has this text.
    pub(super) async fn sees(&mut self, selector: &str, text: &str) {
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

    /// Holds the page against `accessible.js`, wide and narrow, light and dark. With `HOLDLINE_SCREENSHOTS` set to a
    /// folder, it leaves pictures and the document there.
    pub(super) async fn inspect(&mut self, name: &str) {
        for (width, theme) in [(360, "dark"), (1280, "dark"), (1280, "light")] {
            self.screen(width, theme).await;
            let found = self.eval(include_str!("accessible.js")).await;
            let found = found.as_array().unwrap().iter();
            self.faults.extend(found.map(|fault| format!("{name}, {width} px, {theme}: {fault}")));
            if let Ok(folder) = std::env::var("HOLDLINE_SCREENSHOTS") {
                let shot = self.call("Page.captureScreenshot", json!({})).await;
                let picture = STANDARD.decode(shot["data"].as_str().unwrap()).unwrap();
                std::fs::write(format!("{folder}/{name}-{width}-{theme}.png"), picture).unwrap();
                let html =
                    self.eval("'<!DOCTYPE html>' + document.documentElement.outerHTML").await;
                std::fs::write(format!("{folder}/{name}.html"), html.as_str().unwrap()).unwrap();
            }
        }
    }

    async fn screen(&mut self, width: u32, theme: &str) {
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
        let end = Instant::now() + PATIENCE;
        while self.eval(&script).await != true {
            if Instant::now() > end {
                let page = self.eval("document.body.innerText").await;
                panic!("no {selector} with {text:?} in {page}\n{:#?}", self.faults);
            }
            sleep(LOOK_EVERY).await;
        }
    }

    async fn call(&mut self, method: &str, params: Value) -> Value {
        let mut answer = self.send(method, params).await;
        assert!(answer["error"].is_null(), "{method}: {answer}");
        answer["result"].take()
    }

    async fn send(&mut self, method: &str, params: Value) -> Value {
        self.last += 1;
        let mut request = json!({"id": self.last, "method": method, "params": params});
        if let Some(session) = &self.session {
            request["sessionId"] = session.clone();
        }
        self.socket.send(Message::text(request.to_string())).await.unwrap();
        loop {
            let heard =
                timeout(PATIENCE, self.socket.next()).await.expect(method).unwrap().unwrap();
            let heard: Value = heard.to_text().unwrap().parse().unwrap();
            let told = &heard["params"];
            match heard["method"].as_str() {
                None if heard["id"] == self.last => return heard,
                Some("Network.requestWillBeSent") => {
                    self.asked.push(told["request"]["url"].as_str().unwrap().to_owned());
                }
                Some("Log.entryAdded") if told["entry"]["source"] != "security" => {}
                Some(
                    "Log.entryAdded" | "Runtime.exceptionThrown" | "Page.javascriptDialogOpening",
                ) => {
                    self.faults.push(told.to_string());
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
const PATIENCE: Duration = Duration::from_secs(90);
const LOOK_EVERY: Duration = Duration::from_millis(200);
