// Builds elements. A string always becomes a text node, so no name or log line can turn into markup.

export const find = (selector) => document.querySelector(selector);

/** An HTML element. Children are nodes, strings or arrays of them; false, null and undefined are left out. */
export const html = (tag, attributes, ...children) => fill(document.createElement(tag), attributes, children);

/** An SVG element, with the arguments of `html`. */
export const svg = (tag, attributes, ...children) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

/** A character that sets the direction of text would turn the rest of its line around, so it is shown by its number. */
const escaped = (child) =>
  typeof child === "string" ? child.replace(/\p{Bidi_Control}/gu, (mark) => `\\u{${mark.codePointAt(0).toString(16)}}`) : child;

function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children.flat(Infinity).filter((child) => child !== false && child != null).map(escaped));
  return element;
}

/** Sets the content of an element. Unchanged parts stay in place, so that selections and tooltips survive. */
export function show(selector, ...children) {
  patch(find(selector), html("div", {}, children));
}

function patch(shown, wanted) {
  const children = [...wanted.childNodes];
  children.forEach((child, index) => {
    const old = shown.childNodes[index];
    if (!old) shown.append(child);
    else if (old instanceof Element && old.nodeName === child.nodeName) patch(withAttributesOf(child, old), child);
    else if (old.isEqualNode(child)) return;
    else old.replaceWith(child);
  });
  while (shown.childNodes.length > children.length) shown.lastChild.remove();
}

/** Changes an element in place, so that a link or button keeps the focus. @param {Element} wanted @param {Element} shown */
function withAttributesOf(wanted, shown) {
  for (const name of shown.getAttributeNames()) if (!wanted.hasAttribute(name)) shown.removeAttribute(name);
  for (const { name, value } of wanted.attributes) if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);
  return shown;
}

/** Says in each tile within `selector` why it is out of date. An empty text removes the message. */
export function showProblem(selector, text) {
  for (const problem of document.querySelectorAll(`${selector} .problem`)) {
    problem.textContent = escaped(text);
    problem.hidden = !text;
  }
}

/** Names with their values, side by side. @param {[any, any][]} pairs */
export const facts = (pairs) => html("dl", {}, pairs.map(([name, value]) => html("div", {}, html("dt", {}, name), html("dd", {}, value))));

/** Sentences about missing figures. @param {string[]} sentences */
export const remarks = (sentences) => sentences.map((sentence) => html("p", {}, badge("warn", sentence)));

/** A word with a shape before it. The tones are good (circle), warn (triangle), bad (cross) and plain (ring). */
export const badge = (tone, text) => html("span", { class: `badge ${tone}` }, text);

export const empty = (text) => html("p", { class: "empty" }, text);
