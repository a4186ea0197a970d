//! The terminal of the live view. It is restored when the [`Screen`] is dropped.

use crossterm::event::{self, Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use crossterm::style::{Attribute, Print, SetAttribute};
use crossterm::terminal::{self, Clear, ClearType, EnterAlternateScreen, LeaveAlternateScreen};
use crossterm::{cursor, execute, queue};
use std::io::{self, Write};
use std::time::Duration;

/// A key that the user pressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyPress {
    Letter(char),
    Tab,
    Left,
    Right,
    /// Ctrl-C, Escape or `q`.
    Quit,
}

/// The terminal in raw mode, on its alternate screen.
pub struct Screen;

impl Screen {
    /// # Errors
    ///
    /// If the terminal does not support this.
    pub fn open() -> io::Result<Screen> {
        terminal::enable_raw_mode()?;
        // From here on, dropping it restores the terminal.
        let screen = Screen;
        execute!(io::stdout(), EnterAlternateScreen, cursor::Hide)?;
        Ok(screen)
    }

    /// The number of columns and lines.
    ///
    /// # Errors
    ///
    /// If the terminal is gone.
    pub fn size(&self) -> io::Result<(usize, usize)> {
        let (width, height) = terminal::size()?;
        Ok((width.into(), height.into()))
    }

    /// Shows these lines. The one with the number `marked` is inverted.
    ///
    /// # Errors
    ///
    /// If the terminal is gone.
    pub fn show(&mut self, lines: &[String], marked: usize) -> io::Result<()> {
        let mut out = io::stdout().lock();
        for (number, line) in lines.iter().enumerate() {
            queue!(out, cursor::MoveTo(0, number as u16))?;
            if number == marked {
                queue!(out, SetAttribute(Attribute::Reverse), Print(line), SetAttribute(Attribute::Reset))?;
            } else {
                queue!(out, Print(line))?;
            }
            queue!(out, Clear(ClearType::UntilNewLine))?;
        }
        queue!(out, cursor::MoveTo(0, lines.len() as u16), Clear(ClearType::FromCursorDown))?;
        out.flush()
    }

    /// Waits for a key. Returns `None` after the time, and when the size changes.
    ///
    /// # Errors
    ///
    /// If the terminal is gone.
    pub fn key(&mut self, time: Duration) -> io::Result<Option<KeyPress>> {
        if !event::poll(time)? {
            return Ok(None);
        }
        match event::read()? {
            Event::Key(key) if key.kind != KeyEventKind::Release => Ok(key_of(key)),
            _ => Ok(None),
        }
    }
}

fn key_of(KeyEvent { code, modifiers, .. }: KeyEvent) -> Option<KeyPress> {
    match code {
        KeyCode::Char('c' | 'd') if modifiers.contains(KeyModifiers::CONTROL) => Some(KeyPress::Quit),
        KeyCode::Char('q') | KeyCode::Esc => Some(KeyPress::Quit),
        KeyCode::Char(letter) => Some(KeyPress::Letter(letter)),
        KeyCode::Tab => Some(KeyPress::Tab),
        KeyCode::Left => Some(KeyPress::Left),
        KeyCode::Right => Some(KeyPress::Right),
        _ => None,
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // Nothing can be done for a terminal that is gone.
        let _ = execute!(io::stdout(), cursor::Show, LeaveAlternateScreen);
        let _ = terminal::disable_raw_mode();
    }
}
