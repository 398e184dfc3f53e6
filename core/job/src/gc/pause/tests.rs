//! The rule of the pause, day by day.
