//! Tests the live region on the screen of an emulated terminal.

use std::num::NonZeroU16;

use super::region::{Region, Window};
use super::row::{Mark, Priority, Row, visible_text, wrap, wrap_sentences};

struct Terminal {
    parser: vt100::Parser,
    region: Region,
}

fn size(cells: u16) -> NonZeroU16 {
    NonZeroU16::new(cells).unwrap()
}

impl Terminal {
    fn new(rows: u16, columns: u16) -> Self {
        Self { parser: vt100::Parser::new(size(rows), size(columns), 100), region: Region::default() }
    }

    fn apply(&mut self, change: impl FnOnce(&mut Region, Window) -> String) {
        let (rows, columns) = self.parser.screen().size();
        let window = Window { rows: rows.get().into(), columns: columns.get().into(), is_coloured: true };
        self.parser.process(change(&mut self.region, window).replace('\n', "\r\n").as_bytes());
    }

    fn draw(&mut self, texts: &[&str]) {
        self.apply(|region, window| region.draw(rows(texts), window));
    }

    fn print(&mut self, text: &str) {
        self.apply(|region, _| region.erase() + text);
        self.region.note_printed(text.as_bytes());
    }

    fn text(&self) -> String {
        self.parser.screen().contents().trim_end().to_owned()
    }
}

fn rows(texts: &[&str]) -> Vec<Row> {
    let priority = |text: &str| if text.starts_with("done") { Priority::Finished } else { Priority::Active };
    texts.iter().map(|&text| Row::new(priority(text), text.to_owned())).collect()
}

#[test]
fn permanent_lines_stay_above_the_region() {
    let mut terminal = Terminal::new(10, 20);
    terminal.draw(&["a stopping", "b stopping"]);
    terminal.parser.process(b"^C");
    terminal.print("log\n");
    terminal.draw(&["a stopping", "b stopping"]);
    terminal.draw(&["b"]);
    assert_eq!(terminal.text(), "log\nb");

    terminal.apply(|region, window| region.keep(&rows(&["end"]), window));
    terminal.print("error\n");
    assert_eq!(terminal.text(), "log\nend\nerror");
}

#[test]
fn prompt_hides_the_region() {
    let mut terminal = Terminal::new(10, 20);
    terminal.draw(&["a"]);
    terminal.print("Continue?");
    terminal.draw(&["b"]);
    assert_eq!(terminal.text(), "Continue?");

    terminal.print(" y\n");
    terminal.draw(&["b"]);
    assert_eq!(terminal.text(), "Continue? y\nb");
}

#[test]
fn short_terminal_shows_unfinished_rows_and_finally_all() {
    let all = ["a", "done 1", "done 2", "done 3", "b"];
    let mut terminal = Terminal::new(4, 20);
    terminal.draw(&all);
    assert_eq!(terminal.text(), "a\n ... 3 more lines\nb");

    terminal.apply(|region, window| region.keep(&rows(&all), window));
    assert_eq!(terminal.text(), "done 2\ndone 3\nb");
    assert_eq!(terminal.parser.screen().scrollback_len(), 2);
}

#[test]
fn resize_erases_no_permanent_line() {
    let mut terminal = Terminal::new(10, 40);
    terminal.print("log\n");
    terminal.draw(&["日本語のとても長い名前"]);
    terminal.parser.screen_mut().set_size(size(5), size(10));
    terminal.draw(&["日本語のとても長い名前"]);
    assert_eq!(terminal.text(), "log\n日本語の…");
}

#[test]
fn output_of_the_shell_survives_a_suspension() {
    let mut terminal = Terminal::new(10, 20);
    terminal.draw(&["a"]);
    terminal.parser.process(b"$ fg\r\n");
    terminal.region.abandon();
    terminal.draw(&["a"]);
    assert_eq!(terminal.text(), "a\n$ fg\na");
}

#[test]
fn narrow_row_without_colour_keeps_its_mark_and_suffix() {
    let row = Row { priority: Priority::Active, mark: Some(Mark::Done), text: "abcdefgh".into(), suffix: " 1s".into() };
    assert_eq!(row.render(11, false).to_string(), " ✔ abcd… 1s");
}

#[test]
fn text_is_wrapped_and_cleaned() {
    assert_eq!(wrap("a日本b", 3), ["a日", "本b"]);
    assert_eq!(wrap("日本", 0), ["日", "本"]);
    assert_eq!(visible_text("10%\r\x1b[1;32m90%\x1b[0m\r"), "90%");
}

proptest::proptest! {
    #[test]
    fn any_frame_is_erased_completely(
        texts in proptest::collection::vec("[a 日🐋\\u{301}\\u{fe0f}\\t\\n\\x1b]{0,30}", 0..12),
        height in 1_u16..8,
        columns in 1_u16..30,
    ) {
        let row = |text: String| Row { priority: Priority::Active, mark: Some(Mark::Done), suffix: text.clone(), text };
        let mut terminal = Terminal::new(height, columns);
        terminal.apply(|region, window| region.draw(texts.into_iter().map(row).collect(), window));
        terminal.draw(&[]);

        assert_eq!(terminal.text(), "");
        assert_eq!(terminal.parser.screen().scrollback_len(), 0);
    }
}

#[test]
fn sentences_break_between_words_and_output_and_commands_stay_whole() {
    let kept = "  | a long line  of the log\nRun `orca service logs web`.";

    assert_eq!(
        wrap_sentences(&format!("It waits for 0.0.0.0:80.\n{kept}"), 16),
        format!("It waits for\n0.0.0.0:80.\n{kept}")
    );
}
