// Tables that sort by a click on a heading. The order is part of the address, as in `?nodes=-Data`.

import { address, addressWith } from "./address.js";
import { empty, html, show } from "./dom.js";

/**
 * @template Row
 * @typedef {object} Column
 * @property {string} title
 * @property {(row: Row) => any} cell the content, as for `html`
 * @property {(row: Row) => string | number | null | undefined} [key] the value to sort by; without it the column does not sort
 * @property {string} [kind] the class of the cells
 */

/** Rows that a table draws, after sorting all. A browser slows down with thousands. */
const ROWS_MAX = 500;
const collator = new Intl.Collator("en", { numeric: true });

/**
 * A column of figures.
 * @template Row
 * @param {string} title @param {(row: Row) => number | null | undefined} key @param {(value: any) => any} format
 * @returns {Column<Row>}
 */
export const figure = (title, key, format) => ({ title, key, kind: "number", cell: (row) => format(key(row)) });

/**
 * A column of texts.
 * @template Row
 * @param {string} title @param {(row: Row) => string | null | undefined} key @param {string} [kind]
 * @returns {Column<Row>}
 */
export const words = (title, key, kind) => ({ title, key, kind, cell: (row) => key(row) ?? "–" });

/**
 * Fills the body of a tile. The rows keep their given order until the reader chooses one.
 * @template Row
 * @param {string} tile the tile's id @param {Column<Row>[]} columns @param {Row[]} rows @param {string} [withoutRows]
 */
export function showTable(tile, columns, rows, withoutRows = "") {
  if (rows.length === 0) return show(`#${tile} .body`, empty(withoutRows));
  const order = address().choices.get(tile) ?? "";
  const direction = order.startsWith("-") ? -1 : 1;
  const chosen = columns.find(({ title, key }) => key && title === order.replace(/^-/, ""));
  const all = chosen ? rows.toSorted((one, other) => compare(chosen.key(one), chosen.key(other), direction)) : rows;
  const line = (row) => html("tr", {}, columns.map(({ cell, kind = "" }) => html("td", { class: kind }, cell(row))));
  show(
    `#${tile} .body`,
    html("table", {},
      html("thead", {}, html("tr", {}, columns.map((column) => heading(column, column === chosen ? direction : 0)))),
      html("tbody", {}, all.slice(0, ROWS_MAX).map(line)),
    ),
    all.length > ROWS_MAX && empty(`The first ${ROWS_MAX} of ${all.length} rows in this order.`),
  );
}

/** Unknown values come last in both directions. @param {any} one @param {any} other @param {number} direction */
function compare(one, other, direction) {
  if (one == null || other == null) return (one == null) - (other == null);
  return direction * (typeof one === "number" ? one - other : collator.compare(one, other));
}

/** @param {Column<any>} column @param {number} direction 1 or -1 for the column that sorts the table, else 0 */
function heading({ title, key, kind = "" }, direction) {
  // The first click on figures puts the largest on top.
  const isNextDescending = direction === 0 ? kind === "number" : direction > 0;
  const sort = direction !== 0 && { "aria-sort": direction > 0 ? "ascending" : "descending" };
  const button = html("button", { type: "button", "data-order": (isNextDescending ? "-" : "") + title }, title);
  return html("th", { scope: "col", class: kind, ...sort }, key ? button : title);
}

document.addEventListener("click", ({ target }) => {
  // An order is no step of the history, so Back leaves the view.
  if (target.dataset?.order) location.replace(addressWith(target.closest(".tile").id, target.dataset.order));
});
