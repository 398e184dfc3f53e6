//! The output of a command: sentences and tables, formatted for the width of the screen.

use std::io::IsTerminal;

use rustix::termios::tcgetwinsize;

use crate::terminal::{escape, escape_lines};

/// The minimum width of a shortened column.
const COLUMN_WIDTH_MIN: usize = 6;

const COLUMN_GAP: &str = "  ";

/// The properties of the output device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Screen {
    /// The number of columns; `None` without a limit, as in a file.
    pub width: Option<usize>,
    /// Whether to use colours.
    pub colors: bool,
}

impl Screen {
    /// The properties of stdout.
    pub fn of_stdout() -> Self {
        let stdout = std::io::stdout();
        if !stdout.is_terminal() {
            return Self::default();
        }
        let columns = tcgetwinsize(&stdout).ok().map(|size| usize::from(size.ws_col));
        let is_set = |name| std::env::var_os(name).is_some_and(|value| !value.is_empty());
        let dumb = std::env::var_os("TERM").is_none_or(|term| term == "dumb");
        Self { width: columns.filter(|columns| *columns > 0), colors: !dumb && !is_set("NO_COLOR") }
    }
}

/// The output of a command for people. It escapes control characters, and line breaks within a line
/// or a cell.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page(Vec<PagePart>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum PagePart {
    Text(String),
    /// Lines that require an action.
    Warning(String),
    /// A table whose first row contains the headings.
    Table(Vec<Vec<String>>),
    /// Names and values, without headings.
    Pairs(Vec<Vec<String>>),
}

impl Page {
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends lines, the last of which must end with a newline. Texts of users belong into
    /// [`Page::line`].
    pub fn text(mut self, text: impl Into<String>) -> Self {
        let text = text.into();
        if !text.is_empty() {
            self.0.push(PagePart::Text(escape_lines(&text)));
        }
        self
    }

    /// Appends a line.
    pub fn line(self, line: impl std::fmt::Display) -> Self {
        self.text(escape(&line.to_string()) + "\n")
    }

    pub fn lines(self, lines: impl IntoIterator<Item: std::fmt::Display>) -> Self {
        lines.into_iter().fold(self, Self::line)
    }

    pub fn blank_line(self) -> Self {
        self.text("\n")
    }

    /// Appends a warning.
    pub fn warning(mut self, line: impl std::fmt::Display) -> Self {
        self.0.push(PagePart::Warning(escape(&line.to_string()) + "\n"));
        self
    }

    pub fn table<const N: usize>(
        mut self,
        headings: [&str; N],
        rows: impl IntoIterator<Item = [String; N]>,
    ) -> Self {
        let rows = [headings.map(str::to_owned)].into_iter().chain(rows).map(Vec::from);
        self.0.push(PagePart::Table(escape_cells(&rows.collect::<Vec<_>>())));
        self
    }

    /// Appends names and values.
    pub fn pairs(mut self, rows: Vec<Vec<String>>) -> Self {
        if !rows.is_empty() {
            self.0.push(PagePart::Pairs(escape_cells(&rows)));
        }
        self
    }

    pub fn append(mut self, other: Self) -> Self {
        self.0.extend(other.0);
        self
    }

    /// Changes each text and each cell. `change` must add no control characters.
    pub fn map_texts(mut self, change: impl Fn(&str) -> String) -> Self {
        for part in &mut self.0 {
            match part {
                PagePart::Text(text) | PagePart::Warning(text) => *text = change(text),
                PagePart::Table(rows) | PagePart::Pairs(rows) => {
                    rows.iter_mut().flatten().for_each(|cell| *cell = change(cell));
                }
            }
        }
        self
    }

    /// Formats the page for a screen.
    pub fn render(&self, screen: Screen) -> String {
        let part = |part: &PagePart| match part {
            PagePart::Text(text) => text.clone(),
            PagePart::Warning(text) if screen.colors => {
                format!("\x1b[33m{}\x1b[0m\n", text.trim_end_matches('\n'))
            }
            PagePart::Warning(text) => text.clone(),
            PagePart::Table(rows) => format_table(rows, screen),
            PagePart::Pairs(rows) => format_rows(rows, &column_widths(rows)).concat(),
        };
        self.0.iter().map(part).collect()
    }
}

impl From<String> for Page {
    fn from(text: String) -> Self {
        Self::new().text(text)
    }
}

impl From<&str> for Page {
    fn from(text: &str) -> Self {
        Self::new().text(text)
    }
}

fn escape_cells(rows: &[Vec<String>]) -> Vec<Vec<String>> {
    rows.iter().map(|row| row.iter().map(|cell| escape(cell)).collect()).collect()
}

/// Columns are as wide as their widest cell. They are narrower if the screen requires it, and each
/// row becomes a paragraph if that would make them unreadable. The first column is never shortened,
/// because people copy it.
fn format_table(rows: &[Vec<String>], screen: Screen) -> String {
    let natural = column_widths(rows);
    let fitting = match screen.width {
        None => Some(natural),
        Some(width) => fit_widths(natural, width),
    };
    let Some(widths) = fitting else { return format_paragraphs(rows, screen) };
    let mut lines = format_rows(rows, &widths);
    if let Some(heading) = lines.first_mut().filter(|_| screen.colors) {
        *heading = format_bold(heading);
    }
    lines.concat()
}

fn format_bold(line: &str) -> String {
    format!("\x1b[1m{}\x1b[0m\n", line.trim_end_matches('\n'))
}

fn char_count(cell: &str) -> usize {
    cell.chars().count()
}

fn column_widths(rows: &[Vec<String>]) -> Vec<usize> {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        rows.iter().filter_map(|row| row.get(column)).map(|cell| char_count(cell)).max()
    };
    (0..columns).map(|column| width(column).unwrap_or(0)).collect()
}

/// Shortens the widest columns until the sum is at most `width`; `None` if that is impossible.
fn fit_widths(mut widths: Vec<usize>, width: usize) -> Option<Vec<usize>> {
    let gaps = COLUMN_GAP.len() * widths.len().saturating_sub(1);
    while widths.iter().sum::<usize>() + gaps > width {
        let rest = widths.iter_mut().skip(1).filter(|width| **width > COLUMN_WIDTH_MIN);
        *rest.max()? -= 1;
    }
    Some(widths)
}

fn format_rows(rows: &[Vec<String>], widths: &[usize]) -> Vec<String> {
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(widths).map(|(cell, width)| {
            let width = *width;
            if char_count(cell) <= width {
                return format!("{cell:width$}");
            }
            let kept: String = cell.chars().take(width.saturating_sub(1)).collect();
            format!("{kept}…")
        });
        format!("{}\n", cells.collect::<Vec<_>>().join(COLUMN_GAP).trim_end())
    };
    rows.iter().map(line).collect()
}

fn format_paragraphs(rows: &[Vec<String>], screen: Screen) -> String {
    let Some((headings, rows)) = rows.split_first() else { return String::new() };
    let paragraph = |row: &Vec<String>| {
        let first = row.first().map_or_else(String::new, |first| format!("{first}\n"));
        let first = if screen.colors { format_bold(&first) } else { first };
        let pairs = headings.iter().zip(row).skip(1);
        let pairs: Vec<_> =
            pairs.map(|(name, cell)| vec![format!("  {name}"), cell.clone()]).collect();
        first + &format_rows(&pairs, &column_widths(&pairs)).concat()
    };
    rows.iter().map(paragraph).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_table() -> Page {
        let rows = [
            ["photos", "8e1a23f0c4d5b697", "2026-11-30T00:00:00Z"],
            ["music", "-", "2026-11-29T00:00:00Z"],
        ];
        Page::new().table(["bucket", "id", "created"], rows.map(|row| row.map(str::to_owned)))
    }

    #[test]
    fn columns_keep_their_full_width_without_a_screen_limit() {
        let expected = "\
bucket  id                created
photos  8e1a23f0c4d5b697  2026-11-30T00:00:00Z
music   -                 2026-11-29T00:00:00Z
";
        assert_eq!(sample_table().render(Screen::default()), expected);
    }

    #[test]
    fn no_part_sends_control_characters_or_forged_lines_to_the_terminal() {
        let text = "a\x1b[2J\nb";
        let new = Page::new;
        let cell = || vec![vec![text.to_owned()]];
        for page in
            [new().table([text], []), new().pairs(cell()), new().line(text), new().warning(text)]
        {
            assert_eq!(page.render(Screen::default()), "a\\u{1b}[2J\\nb\n");
        }
        assert_eq!(new().text(text).render(Screen::default()), "a\\u{1b}[2J\nb");
    }

    #[test]
    fn on_a_narrow_screen_the_widest_columns_are_cut() {
        let screen = Screen { width: Some(34), colors: false };
        let expected = "\
bucket  id            created
photos  8e1a23f0c4d…  2026-11-30T…
music   -             2026-11-29T…
";
        assert_eq!(sample_table().render(screen), expected);
    }

    #[test]
    fn very_narrow_screen_shows_rows_as_paragraphs() {
        let screen = Screen { width: Some(20), colors: false };
        let expected = "\
photos
  id       8e1a23f0c4d5b697
  created  2026-11-30T00:00:00Z

music
  id       -
  created  2026-11-29T00:00:00Z
";
        assert_eq!(sample_table().render(screen), expected);
    }

    #[test]
    fn headings_and_warnings_are_coloured_only_if_enabled() {
        let page = Page::new().table(["a"], [["b".to_owned()]]).warning("look");
        let colored = page.render(Screen { width: None, colors: true });
        assert_eq!(colored, "\x1b[1ma\x1b[0m\nb\n\x1b[33mlook\x1b[0m\n");
        assert_eq!(page.render(Screen::default()), "a\nb\nlook\n");
    }
}
