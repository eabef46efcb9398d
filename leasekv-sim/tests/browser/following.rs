//! Tests of following, filtering and selecting: they never leave the diagram empty or faint without saying why.

use serde_json::{Value, json};

use super::traces::FinishedRun;
use super::webdriver::Browser;

const ENTER: &str = "\u{E007}";
const ESCAPE: &str = "\u{E00C}";
/// A link to one of the slowest requests, above the diagram.
const REQUEST_LINK: &str = "#story li:last-child .link";
const NOTHING_CHOSEN: &str = "No filter, and no request is followed.";

/// Opens a run with partitions and a kill on a small screen.
fn open() -> (Browser, FinishedRun) {
    let (browser, played) = (Browser::start(), FinishedRun::new("configs/advanced-4.json", 700_007));
    browser.resize(1280, 720);
    browser.open(&played.page());
    (browser, played)
}

/// Enters a text into the search box, and clicks on one of its buttons.
fn search(browser: &Browser, text: &str, button: &str) {
    browser.run("document.getElementById('search').value = ''");
    browser.type_into("#search", text);
    browser.click(button);
}

/// The number of messages that are not hidden, the number of those in view, and the view.
fn drawn(browser: &Browser) -> Value {
    browser.run("const { diagram } = leasekv; return [diagram.passing(), diagram.shown(), diagram.view]")
}

fn hides_nothing(browser: &Browser) -> bool {
    browser.run("return leasekv.diagram.passing() === leasekv.model.count") == true
}

/// The first put that was acknowledged after 6 s, as `#` and its number.
fn a_put(played: &FinishedRun) -> String {
    let is_ok = |line: &&Value| line["type"] == "ok" && line["data"]["value"].is_null();
    let ok = played.events("message").filter(is_ok).find(|line| line["time_ns"].as_u64() > Some(6_000_000_000));
    let mid = &ok.expect("an acknowledged put")["MID"];
    let put = played.events("message").find(|line| line["MID"] == *mid).expect("its request");
    format!("#{}", put["request"].as_u64().expect("a number"))
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn show_only_keeps_what_is_highlighted_and_ends_with_following() {
    let (browser, played) = open();
    let put = a_put(&played);
    search(&browser, &put, "#follow");
    assert!(hides_nothing(&browser) && browser.text("#panel").contains(" acknowledges to "));
    let highlighted = browser.number("leasekv.state.followed.steps.filter((it) => it.message !== undefined).length");
    browser.click("#only");
    assert_eq!(drawn(&browser)[0].as_f64(), Some(highlighted));
    assert!(browser.text("#showing").starts_with(&format!("Request {put}: all other messages are hidden")));
    browser.screenshot("following-only");

    browser.click("#unfollow");
    assert!(hides_nothing(&browser));
    assert_eq!(browser.text("#showing"), NOTHING_CHOSEN);
    browser.click(REQUEST_LINK);
    assert!(hides_nothing(&browser) && browser.text("#showing").contains("faint"));
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn show_only_shows_the_request_or_changes_nothing() {
    let (browser, played) = open();
    let whole = drawn(&browser);
    search(&browser, "no-such-key", "#only");
    assert_eq!((browser.text("#found").as_str(), drawn(&browser)), ("no match", whole));

    // After a link, the button concerns the request of that link, wherever the view is by then.
    browser.click(REQUEST_LINK);
    let request = browser.text(REQUEST_LINK);
    browser.run("leasekv.diagram.setView(0, 1e6)");
    browser.click("#only");
    assert!(browser.text("#showing").starts_with(&format!("Request {request}: all other messages are hidden")));
    let only = drawn(&browser);
    assert!(!hides_nothing(&browser) && only[1].as_u64() >= Some(2), "{only}");

    search(&browser, "#99999", "#only");
    assert_eq!((browser.text("#found").as_str(), drawn(&browser)), ("no match", only));
    search(&browser, &a_put(&played), "#only");
    assert!(drawn(&browser)[1].as_u64() >= Some(2));

    let once = browser.number("[...leasekv.model.requests.values()].find((it) => it.attempts.length === 1).id");
    search(&browser, &format!("#{once}"), "#only");
    assert_eq!(browser.text("#found"), "1 attempt");
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_filter_is_named_and_hides_no_request_that_is_followed_later() {
    let (browser, played) = open();
    browser.click("[data-kind=vote]");
    search(&browser, &a_put(&played), "#follow");
    assert!(browser.text("#showing").contains("Filter: without vote."), "it hides nothing of that request");
    browser.click("[data-replica='0003']");
    assert!(browser.text("#showing").contains("Filter: without vote; only from or to 0003."));
    browser.click("#unfilter");
    assert!(hides_nothing(&browser) && browser.text("#showing").contains("faint"));

    browser.click("[data-kind=put]");
    search(&browser, &a_put(&played), "#follow");
    assert!(hides_nothing(&browser) && !browser.text("#showing").contains("Filter"));
    assert_eq!(browser.run("return document.querySelector('[data-kind=put]').checked"), true);
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn every_event_is_in_view_and_a_jump_ends_following() {
    let (browser, _played) = open();
    let are_visible = "return [...document.querySelectorAll('.event')].every((it) => { \
        const { x, y, width, height } = it.getBoundingClientRect(); \
        return it.contains(document.elementFromPoint(x + width / 2, y + height / 2)); })";
    assert_eq!(browser.run(are_visible), true);
    for jump in [".event.election", ".event.fault", "#story li:first-child .link"] {
        browser.click(REQUEST_LINK);
        browser.click("#only");
        browser.click(jump);
        assert!(hides_nothing(&browser), "{jump}");
        assert_eq!(browser.run("return leasekv.state.followed"), Value::Null, "{jump}");
        assert_eq!(browser.text("#showing"), NOTHING_CHOSEN);
    }
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn all_requests_of_a_key_are_described_and_in_view() {
    let (browser, played) = open();
    let asked: Vec<&Value> =
        played.events("message").filter(|line| line["type"] == "put" || line["type"] == "get").collect();
    let of_key = |key: &Value| asked.iter().copied().filter(|line| line["data"]["key"] == *key).collect::<Vec<_>>();
    let sent = |line: &Value| line["sent_ns"].as_u64().unwrap();
    // The key whose requests lie furthest apart.
    let all = asked.iter().map(|line| of_key(&line["data"]["key"]));
    let lines = all.max_by_key(|lines| sent(lines[lines.len() - 1]).abs_diff(sent(lines[0]))).unwrap();
    search(&browser, lines[0]["data"]["key"].as_str().unwrap(), "#follow");
    let described = browser.text("#panel .requests");
    let view = browser.number("leasekv.diagram.view.from")..browser.number("leasekv.diagram.view.to");
    for line in lines {
        let request = format!("#{} {} by ", line["request"], line["type"].as_str().unwrap());
        assert!(described.contains(&request), "{request} in {described}");
        assert!(view.contains(&(sent(line) as f64)), "{line} in {view:?}");
    }
    browser.screenshot("following-key");
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn the_keyboard_leads_to_a_step_and_back() {
    let (browser, played) = open();
    let put = a_put(&played);
    search(&browser, &put, "#follow");
    for step in [".steps .request button", ".steps .stored button"] {
        let text = browser.text(step);
        browser.type_into(step, ENTER);
        assert!(!browser.text("#panel h2").starts_with("Request"));
        assert_eq!(browser.text("#panel :focus"), format!("◂ Request {put}"));
        browser.type_into(":focus", ENTER);
        assert_eq!(browser.text("#panel :focus"), text);
    }
    browser.type_into(":focus", ENTER);
    browser.type_into(":focus", ESCAPE);
    assert_eq!(browser.text("#showing"), NOTHING_CHOSEN);
    assert_eq!(browser.run("return document.activeElement.id"), "panel");

    for start in [REQUEST_LINK, "#only"] {
        browser.click(REQUEST_LINK);
        browser.click(start);
        browser.type_into(":focus", ESCAPE);
        assert_eq!(browser.text("#showing"), NOTHING_CHOSEN, "{start}");
    }
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn a_jump_removes_a_filter_only_if_it_hides_the_target() {
    let (browser, played) = open();
    let without_states: Vec<Value> = played.lines.iter().filter(|line| line["event"] != "state").cloned().collect();
    for page in [played.page(), played.render(&without_states)] {
        browser.open(&page);
        for kind in ["vote", "vote_response"] {
            browser.click(&format!("[data-kind={kind}]"));
            browser.click(".event.election");
            assert!(hides_nothing(&browser) && browser.text("#showing") == NOTHING_CHOSEN, "{kind} in {page:?}");
        }

        // Whoever hides the appends to see the votes keeps that filter, at each election.
        browser.click("[data-kind=append]");
        let elections = "document.querySelectorAll('.event.election')";
        assert!(browser.number(&format!("{elections}.length")) >= 2.0);
        browser.run(&format!("{elections}.forEach((it) => it.click())"));
        assert!(browser.text("#showing").starts_with("Filter: without append."), "{page:?}");
    }

    // A jump that is not about certain messages leaves no empty diagram either.
    for jump in [".event.fault", "#story li:first-child .link"] {
        browser.run("document.querySelectorAll('[data-kind]:checked').forEach((it) => it.click())");
        browser.click(jump);
        assert!(hides_nothing(&browser) && drawn(&browser)[1].as_u64() > Some(0), "{jump}");
    }
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn an_election_lists_its_voters() {
    let (browser, played) = open();
    let elections: Vec<&Value> = played.events("state").filter(|line| line["role"] == "leader").collect();
    assert!(elections.len() >= 2);
    let row = |name: &str| -> Vec<String> {
        let facts = browser.text("#panel .facts");
        let ids = facts.lines().filter_map(|line| line.strip_prefix(name)).flat_map(|ids| ids.split(", "));
        ids.map(str::to_owned).collect()
    };
    for (position, won) in elections.into_iter().enumerate() {
        let (winner, time) = (won["replica"].as_str().unwrap(), won["time_ns"].as_u64().unwrap());
        let term = played.state_at(winner, time, "term");
        let is_vote = |line: &&Value| {
            let (replica, time) = (line["replica"].as_str().unwrap(), line["time_ns"].as_u64().unwrap());
            played.state_at(replica, time, "term") == term && played.state_at(replica, time, "vote") == winner
        };
        let changes = played.events("state").filter(|line| !line["term"].is_null() || !line["vote"].is_null());
        let votes: Vec<&str> = changes.filter(is_vote).map(|line| line["replica"].as_str().unwrap()).collect();
        browser.run(&format!("document.querySelectorAll('.event.election')[{position}].click()"));
        assert!(row("voters ").len() >= 3, "a majority has voted by then");
        assert_eq!([row("voters "), row("later voters ")].concat(), votes);
    }
    browser.screenshot("voters");
    let voter = browser.text("#panel .facts .link:nth-of-type(2)");
    browser.click("#panel .facts .link:nth-of-type(2)");
    assert!(browser.text("#panel h2").starts_with(&voter) && row("voters ").is_empty());

    // A replica may report its role and its term, but not its vote.
    let mut lines = played.lines.clone();
    lines.iter_mut().for_each(|line| _ = line.as_object_mut().unwrap().remove("vote"));
    browser.open(&played.render(&lines));
    browser.click(".event.election");
    assert!(row("role ") == ["leader"] && row("voters ").is_empty());
    assert_eq!(browser.console_errors(), json!([]));
}

#[test]
#[ignore = "needs Debian's chromium and chromium-driver"]
fn the_key_f_keeps_the_followed_request_if_an_append_also_carries_another() {
    let (browser, _played) = open();
    let [append, request] = [0, 1].map(|at| {
        browser.number(&format!(
            "Object.entries(leasekv.model.messages.related).filter(([, list]) => list.length > 1)
               .map(([n, list]) => [Number(n), ...[list.at(-1), list[0]].map((it) => leasekv.model.attempts.request[it])])
               .find(([, last, first]) => last !== first)[{at}]"
        ))
    });
    for (button, others) in [("#only", "hidden"), ("#follow", "faint")] {
        search(&browser, &format!("#{request}"), button);
        browser.run(&format!("leasekv.showMessage({append})"));
        browser.type_into("#diagram", "f");
        let showing = browser.text("#showing");
        assert!(showing.starts_with(&format!("Request #{request}: all other messages are {others}")), "{showing}");
    }
    assert_eq!(browser.console_errors(), json!([]));
}
