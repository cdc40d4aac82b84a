//! Seals by token against one uniform table for each range, and their size in long histories.
