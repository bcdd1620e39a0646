//! The screen of `rmctl top`: its state, key handling and drawing.
//!
//! The screen is legible at 80 by 24 characters and without color. The contended locks come first,
//! and the rates get the space that remains. The selection uses reverse video, and headings are bold.

use ratatui::Frame;
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::{Block, Paragraph, Row, Table, TableState, Wrap};
use unicode_truncate::UnicodeTruncateStr as _;
use unicode_width::UnicodeWidthStr as _;

use super::sample::TopLine;
use super::{
    AGENTS_NOTE, CONTENDED, LOCKS, SERVERS, contended_row, lock_row, more_contended, server_row,
};
use crate::args::Sort;
use crate::io::output::describe_doubt;
use crate::report::contended::ContendedLine;

/// Maximum number of servers shown, to leave space for the locks.
const SERVERS_SHOWN: usize = 5;
/// Maximum number of rows for the doubts.
const DOUBT_ROWS_MAX: usize = 3;
/// The number of rows that describe the holders of the selected lock.
const HOLDER_ROWS: u16 = 2;
/// Maximum filter length, which equals the maximum length of a name.
const FILTER_MAX: usize = 255;

const BOLD: Style = Style::new().add_modifier(Modifier::BOLD);

/// The state of the screen.
#[derive(Debug)]
pub(super) struct Screen {
    line: TopLine,
    /// The current status or error message. Empty if there is none.
    trouble: String,
    pub(super) sort: Sort,
    pub(super) filter: String,
    is_typing: bool,
    pub(super) is_paused: bool,
    list: Pane,
    contended: TableState,
    locks: TableState,
    /// The text of the open `why` report and its scroll offset.
    why: Option<(String, u16)>,
}

/// The list that has the keyboard focus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Pane {
    Contended,
    Locks,
}

/// The action that a key press triggers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum KeyAction {
    Nothing,
    Quit,
    /// The filter or the sort order has changed.
    Choose,
    /// Show the `why` report for the lock with this hexadecimal name.
    Why(String),
}

impl Screen {
    pub(super) fn new(sort: Sort, filter: &str) -> Self {
        let selected = || TableState::new().with_selected(0);
        Self {
            line: TopLine::default(),
            trouble: "loading".into(),
            sort,
            filter: filter.into(),
            is_typing: false,
            is_paused: false,
            list: Pane::Contended,
            contended: selected(),
            locks: selected(),
            why: None,
        }
    }

    /// Shows a new sample, unless paused, and clears the error message.
    pub(super) fn show(&mut self, line: TopLine) {
        self.trouble.clear();
        if self.is_paused {
            return;
        }

        // The selection stays on its lock if the order changes.
        let selected = self.selected_contended().map(|lock| &lock.name_hex);
        let mut locks = line.contention.contended.iter();
        if let Some(place) = locks.position(|lock| Some(&lock.name_hex) == selected) {
            self.contended.select(Some(place));
        }
        self.line = line;
    }

    /// Shows an error message after a failed sample.
    pub(super) fn trouble(&mut self, text: &str) {
        self.trouble = text.into();
    }

    /// Opens a `why` report.
    pub(super) fn explain(&mut self, text: String) {
        self.why = Some((text, 0));
    }

    pub(super) fn on_key(&mut self, key: KeyEvent) -> KeyAction {
        if key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL) {
            return KeyAction::Quit;
        }
        if self.is_typing {
            return self.on_typed(key.code);
        }
        if let Some((_, scrolled)) = &mut self.why {
            match key.code {
                KeyCode::Down | KeyCode::Char('j') => *scrolled = scrolled.saturating_add(1),
                KeyCode::Up | KeyCode::Char('k') => *scrolled = scrolled.saturating_sub(1),
                _ => self.why = None,
            }
            return KeyAction::Nothing;
        }
        match key.code {
            KeyCode::Char('q') | KeyCode::Esc => return KeyAction::Quit,
            KeyCode::Char('p') => self.is_paused = !self.is_paused,
            KeyCode::Char('/') => self.is_typing = true,
            KeyCode::Char('s') => {
                self.sort = match self.sort {
                    Sort::Moves => Sort::Recalls,
                    Sort::Recalls => Sort::Name,
                    Sort::Name => Sort::Moves,
                };
                self.line.sort(self.sort);
                return KeyAction::Choose;
            }
            KeyCode::Tab => {
                self.list = match self.focus() {
                    Pane::Contended => Pane::Locks,
                    Pane::Locks => Pane::Contended,
                };
            }
            KeyCode::Down | KeyCode::Char('j') => self.selected().select_next(),
            KeyCode::Up | KeyCode::Char('k') => self.selected().select_previous(),
            KeyCode::Enter => {
                if let Some(name) = self.name() {
                    return KeyAction::Why(name);
                }
            }
            _ => {}
        }
        KeyAction::Nothing
    }

    fn on_typed(&mut self, code: KeyCode) -> KeyAction {
        match code {
            KeyCode::Enter | KeyCode::Esc => self.is_typing = false,
            KeyCode::Backspace => {
                self.filter.pop();
            }
            KeyCode::Char(typed) if self.filter.len() < FILTER_MAX => self.filter.push(typed),
            _ => {}
        }
        KeyAction::Choose
    }

    /// Returns the list that gets the keys. An empty list passes them to the other one.
    fn focus(&self) -> Pane {
        match self.list {
            _ if self.line.contention.contended.is_empty() => Pane::Locks,
            _ if self.line.shown_locks().is_empty() => Pane::Contended,
            list => list,
        }
    }

    fn selected(&mut self) -> &mut TableState {
        match self.focus() {
            Pane::Contended => &mut self.contended,
            Pane::Locks => &mut self.locks,
        }
    }

    fn selected_contended(&self) -> Option<&ContendedLine> {
        let locks = &self.line.contention.contended;
        locks.get(self.contended.selected()?).or(locks.last())
    }

    /// Returns the name of the selected lock, in hexadecimal.
    fn name(&self) -> Option<String> {
        match self.focus() {
            Pane::Contended => Some(self.selected_contended()?.name_hex.clone()),
            Pane::Locks => {
                let lock = *self.line.shown_locks().get(self.locks.selected()?)?;
                Some(lock.name_hex.clone())
            }
        }
    }

    pub(super) fn draw(&mut self, frame: &mut Frame<'_>) {
        if let Some((text, scrolled)) = &self.why {
            let title = "why (↑↓ scroll, any other key goes back)";
            let page = Paragraph::new(text.as_str())
                .wrap(Wrap { trim: false })
                .scroll((*scrolled, 0))
                .block(Block::new().title(Line::styled(title, BOLD)));
            return frame.render_widget(page, frame.area());
        }

        // A list loses its selection while it is empty.
        for list in [&mut self.contended, &mut self.locks] {
            list.select(list.selected().or(Some(0)));
        }

        // The doubts get one more row than their length needs, because they wrap between words.
        let doubts =
            Vec::from_iter(self.line.doubts.iter().map(|it| describe_doubt(it))).join("; ");
        let doubt_rows = match doubts.width() {
            0 => 0,
            length => (length / usize::from(frame.area().width.max(1)) + 2).min(DOUBT_ROWS_MAX),
        };
        let mut notes = Vec::from_iter(more_contended(&self.line));
        notes.push(AGENTS_NOTE.into());
        let [head, warning, body, foot] = Layout::vertical([
            Constraint::Length(1),
            Constraint::Length(doubt_rows as u16),
            Constraint::Fill(1),
            Constraint::Length(1),
        ])
        .areas(frame.area());

        frame.render_widget(Line::styled(self.headline(), BOLD), head);
        frame.render_widget(Paragraph::new(doubts).wrap(Wrap { trim: true }), warning);
        self.draw_tables(frame, body, &notes);
        frame.render_widget(Line::from(self.footline()), foot);
    }

    /// Draws the contended locks, `notes`, the servers and the rates.
    fn draw_tables(&mut self, frame: &mut Frame<'_>, area: Rect, notes: &[String]) {
        let note_rows = notes.len() as u16 + 1;
        let server_rows = self.line.servers.len().min(SERVERS_SHOWN) as u16 + 2;
        let space = area.height.saturating_sub(note_rows + server_rows);
        let contended_rows = match self.line.contention.contended.len() {
            0 => 1,
            count => (count as u16 + 2 + HOLDER_ROWS).min(space),
        };
        let [contended, remarks, servers, locks] = Layout::vertical([
            Constraint::Length(contended_rows),
            Constraint::Length(note_rows),
            Constraint::Length(server_rows),
            Constraint::Fill(1),
        ])
        .areas(area);

        self.draw_contended(frame, contended);
        frame.render_widget(Paragraph::new(notes.join("\n")), remarks);
        self.draw_servers(frame, servers);
        self.draw_locks(frame, locks);
    }

    fn headline(&self) -> String {
        let mut text = String::from("rmctl top");
        if self.is_paused {
            text.push_str("  PAUSED");
        }
        if !self.filter.is_empty() || self.is_typing {
            let cursor = if self.is_typing { "_" } else { "" };
            text += &format!("  /{}{cursor}", self.filter);
        }
        if !self.trouble.is_empty() {
            text += &format!("  {}", self.trouble);
        }
        text
    }

    fn footline(&self) -> String {
        let sort = match self.sort {
            Sort::Moves => "moves",
            Sort::Recalls => "recalls",
            Sort::Name => "name",
        };
        format!("q quit  ↑↓ select  Tab list  Enter why  s sort ({sort})  / filter  p pause")
    }

    fn draw_servers(&self, frame: &mut Frame<'_>, area: Rect) {
        let rows = self.line.servers.iter().take(SERVERS_SHOWN);
        let numbers = [9, 8, 8, 12, 8, 5].map(Constraint::Length);
        let widths = [Constraint::Fill(1)].into_iter().chain(numbers);
        let table = Table::new(rows.map(|server| Row::new(server_row(server))), widths);
        frame.render_widget(table.header(header(&SERVERS)), area);
    }

    fn draw_contended(&mut self, frame: &mut Frame<'_>, area: Rect) {
        let Some(selected) = self.selected_contended() else {
            let text = match self.line.servers.len() {
                0 => "",
                _ => "No waiting request is known.",
            };
            return frame.render_widget(Line::from(text), area);
        };

        // A column can be too narrow for a name or a label, so the selected lock is also described.
        let rows = [Constraint::Fill(1), Constraint::Length(HOLDER_ROWS)];
        let [list, details] = Layout::vertical(rows).areas(area);
        let holders = selected.held_by.as_deref().unwrap_or("no known holders");
        let text = Paragraph::new(format!("{}: {holders}", selected.name));
        frame.render_widget(text.wrap(Wrap { trim: true }), details);

        // The holder gets the width that the names do not need.
        let locks = &self.line.contention.contended;
        let names = locks.iter().map(|lock| lock.name.width());
        let name_width = names.fold(CONTENDED[0].len(), usize::max);
        let name_width = name_width.min(usize::from(area.width / 4));
        let widths = [
            Constraint::Length(name_width as u16),
            Constraint::Fill(1),
            Constraint::Length(11),
            Constraint::Length(7),
            Constraint::Length(12),
        ];
        let rows = locks.iter().map(contended_row).map(|mut cells| {
            cells[0] = keep_end(&cells[0], name_width);
            Row::new(cells)
        });
        let table = Table::new(rows, widths).header(header(&CONTENDED));
        let table = mark(table, self.focus() == Pane::Contended);
        frame.render_stateful_widget(table, list, &mut self.contended);
    }

    fn draw_locks(&mut self, frame: &mut Frame<'_>, area: Rect) {
        let locks = self.line.shown_locks();
        if locks.is_empty() {
            return;
        }

        let widths = [Constraint::Fill(1)]
            .into_iter()
            .chain([Constraint::Length(10); 4]);
        let table = Table::new(locks.into_iter().map(lock_row).map(Row::new), widths);
        let table = mark(table.header(header(&LOCKS)), self.focus() == Pane::Locks);
        frame.render_stateful_widget(table, area, &mut self.locks);
    }
}

fn header(names: &[&'static str]) -> Row<'static> {
    let style = Style::new().add_modifier(Modifier::BOLD | Modifier::UNDERLINED);
    Row::new(names.to_vec()).style(style)
}

/// Highlights the selected row in reverse video if the table has the focus.
fn mark(table: Table<'_>, is_chosen: bool) -> Table<'_> {
    if is_chosen {
        table.row_highlight_style(Style::new().add_modifier(Modifier::REVERSED))
    } else {
        table
    }
}

/// Shortens `name` to `width` terminal columns. Related names usually differ at their ends.
fn keep_end(name: &str, width: usize) -> String {
    if name.width() <= width {
        return name.into();
    }
    format!(
        "…{}",
        name.unicode_truncate_start(width.saturating_sub(1)).0
    )
}

#[cfg(test)]
mod tests {
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    use super::super::sample::tests::{contended, line};
    use super::*;

    fn picture(screen: &mut Screen, columns: u16, lines: u16) -> String {
        let mut terminal = Terminal::new(TestBackend::new(columns, lines)).expect("a terminal");
        terminal.draw(|frame| screen.draw(frame)).expect("drawn");
        terminal.backend().to_string()
    }

    fn shown() -> Screen {
        let mut screen = Screen::new(Sort::Moves, "");
        screen.show(line());
        screen
    }

    fn press(screen: &mut Screen, code: KeyCode) -> KeyAction {
        screen.on_key(KeyEvent::from(code))
    }

    #[test]
    fn everything_is_visible_at_80_by_24() {
        let text = picture(&mut shown(), 80, 24);
        for part in [
            "SERVER",
            "active",
            "volumes/42 nightly backup on web-3/40123",
            "59 min 59 s ~3000   12.0 s",
            "(via host-a) holds it to read",
            "another host's agent",
            "GRANTS/S",
            "q quit",
        ] {
            assert!(text.contains(part), "{part} is missing:\n{text}");
        }
    }

    #[test]
    fn selection_follows_its_lock_in_a_list_that_scrolls() {
        let mut sample = line();
        let locks = (0..32).map(|number| contended(&format!("lock/{number}")));
        sample.contention.contended = locks.collect();
        let mut screen = shown();
        screen.show(sample.clone());

        sample.contention.contended.reverse();
        screen.show(sample);
        let text = picture(&mut screen, 80, 24);
        assert!(text.contains("lock/0: nightly backup"), "{text}");
        assert!(text.contains("lock/0    nightly backup"), "{text}");
    }

    #[test]
    fn wide_names_fit_their_column() {
        for (name, row) in [
            ("日本語日本語", "日本語日本語 nightly backup"),
            (
                "日本語日本語日本語日本語/42",
                "…本語日本語日本語/42 nightly backup",
            ),
        ] {
            let mut screen = shown();
            screen.line.contention.contended = vec![contended(name)];
            let text = picture(&mut screen, 80, 24);
            assert!(text.contains(row), "{text}");
        }
    }

    #[test]
    fn doubts_are_shown() {
        let mut screen = shown();
        screen.line.doubts = vec!["server n3 is not responding".into()];
        assert!(picture(&mut screen, 80, 24).contains("n3 is not responding"));
    }

    #[test]
    fn idle_locks_have_no_rates_while_a_lock_is_contended() {
        let mut screen = shown();
        for lock in &mut screen.line.locks {
            (lock.grants_per_s, lock.recalls_per_s) = (0.0, 0.0);
        }
        assert!(!picture(&mut screen, 80, 24).contains("GRANTS/S"));
    }

    #[test]
    fn tiny_terminal_does_not_panic() {
        for (columns, lines) in [(1, 1), (10, 3), (200, 2)] {
            picture(&mut shown(), columns, lines);
        }
    }

    #[test]
    fn enter_requests_the_why_report_for_the_selection() {
        let mut screen = Screen::new(Sort::Moves, "");
        picture(&mut screen, 80, 24);
        screen.show(line());
        picture(&mut screen, 80, 24);
        let why = |name: &[u8]| KeyAction::Why(crate::io::output::hex(name));
        assert_eq!(press(&mut screen, KeyCode::Enter), why(b"volumes/42"));
        press(&mut screen, KeyCode::Tab);
        assert_eq!(press(&mut screen, KeyCode::Enter), why(b"b"));
        press(&mut screen, KeyCode::Down);
        assert_eq!(press(&mut screen, KeyCode::Enter), why(b"volumes/42"));

        screen.explain("no waiters".into());
        assert!(picture(&mut screen, 80, 24).contains("no waiters"));
        assert_eq!(press(&mut screen, KeyCode::Char('q')), KeyAction::Nothing);
        assert_eq!(press(&mut screen, KeyCode::Char('q')), KeyAction::Quit);
    }

    #[test]
    fn shortcuts_are_disabled_while_typing_a_filter() {
        let mut screen = shown();
        press(&mut screen, KeyCode::Char('/'));
        assert_eq!(press(&mut screen, KeyCode::Char('q')), KeyAction::Choose);
        assert_eq!(screen.filter, "q");
        press(&mut screen, KeyCode::Backspace);
        press(&mut screen, KeyCode::Enter);
        assert_eq!(press(&mut screen, KeyCode::Char('q')), KeyAction::Quit);
    }

    #[test]
    fn paused_screen_ignores_new_samples() {
        let mut screen = shown();
        press(&mut screen, KeyCode::Char('p'));
        screen.show(TopLine::default());
        let text = picture(&mut screen, 80, 24);
        assert!(
            text.contains("PAUSED") && text.contains("volumes/42"),
            "{text}"
        );
    }
}
