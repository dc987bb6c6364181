// Builds elements, and brings the page up to date with them.
//
// Text reaches the page only as text nodes and attribute values: nothing here parses markup, and
// the Content-Security-Policy forbids it. An update touches only what has changed, so the
// selection, the focus, the scroll positions and what the user has unfolded stay.

/** @typedef {Node | string | number | false | null | undefined} Child */
/** @typedef {Record<string, string | number | false | undefined>} Attributes */

/**
 * Returns an HTML element. Attributes and children that are false or undefined are left out. The
 * attribute data-key tells update which element of a list this is.
 * @param {string} tag
 * @param {Attributes} attributes
 * @param {(Child | Child[])[]} children
 */
export function html(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/**
 * Returns an SVG element, as html does.
 * @param {string} tag
 * @param {Attributes} attributes
 * @param {(Child | Child[])[]} children
 */
export function svg(tag, attributes = {}, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/**
 * @param {Element} element
 * @param {Attributes} attributes
 * @param {(Child | Child[])[]} children
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== false && value !== undefined) element.setAttribute(name, String(value));
  }
  for (const child of children.flat()) {
    if (child instanceof Node) element.append(child);
    else if (child || child === 0) element.append(String(child));
  }
  return element;
}

/**
 * Returns an element of index.html.
 * @param {string} id
 */
export function byId(id) {
  const element = document.getElementById(id);
  if (!element) throw new Error(`the page has no element ${id}`);
  return element;
}

/**
 * Makes the content of an element equal to these children.
 * @param {Element} element
 * @param {(Child | Child[])[]} children
 */
export function update(element, ...children) {
  updateChildren(element, html("div", {}, ...children));
}

/**
 * @param {Element} shown
 * @param {Element} wanted
 */
function updateChildren(shown, wanted) {
  const [before, after] = [byKey(shown), byKey(wanted)];
  for (const [key, node] of before) {
    if (!after.has(key)) node.remove();
  }
  let next = shown.firstChild;
  for (const [key, node] of after) {
    const kept = before.get(key);
    if (kept) updateNode(kept, node);
    if (kept && kept === next) next = kept.nextSibling;
    else shown.insertBefore(kept ?? node, next);
  }
}

/**
 * Returns the children by kind and data-key. Equal ones are numbered.
 * @param {Element} parent
 */
function byKey(parent) {
  /** @type {Map<string, ChildNode>} */
  const children = new Map();
  /** @type {Map<string, number>} */
  const counts = new Map();
  for (const node of parent.childNodes) {
    const key = `${node.nodeName} ${node instanceof Element ? node.getAttribute("data-key") : ""}`;
    const count = (counts.get(key) ?? 0) + 1;
    counts.set(key, count);
    children.set(`${count} ${key}`, node);
  }
  return children;
}

/**
 * @param {ChildNode} shown
 * @param {ChildNode} wanted
 */
function updateNode(shown, wanted) {
  if (shown.isEqualNode(wanted)) return;
  if (!(shown instanceof Element && wanted instanceof Element)) {
    shown.nodeValue = wanted.nodeValue;
    return;
  }
  for (const name of shown.getAttributeNames()) {
    if (name !== "open" && !wanted.hasAttribute(name)) shown.removeAttribute(name);
  }
  for (const { name, value } of wanted.attributes) {
    if (shown.getAttribute(name) !== value) shown.setAttribute(name, value);
  }
  updateChildren(shown, wanted);
}
