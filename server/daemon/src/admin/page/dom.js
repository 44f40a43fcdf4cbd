// Builds elements. Strings always become text nodes, so a key or a name never becomes markup.

export const byId = (id) => document.getElementById(id);

export function element(tag, className, ...children) {
  const node = document.createElement(tag);
  if (className) node.className = className;
  node.append(...children);
  return node;
}

export function svg(tag, attributes, ...children) {
  const node = document.createElementNS('http://www.w3.org/2000/svg', tag);
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
  node.append(...children);
  return node;
}

export const note = (text) => element('p', 'note', text);
/** A key or the like. Tables cut long ones, so the title has all of it. */
export const code = (text) => Object.assign(element('bdi', 'code', text), { title: text });
export const badge = (tone, text) => element('span', `badge ${tone}`, text);

/** A bar that is filled to a ratio. It repeats a number beside it, so screen readers get nothing. */
export function bar(ratio) {
  const node = element('span', 'bar');
  node.style.setProperty('--filled', `${Math.round(100 * Math.min(1, ratio || 0))}%`);
  return node;
}

/** Replaces the children, unless they are the same or somebody is selecting text in them to copy it. */
export function update(target, ...children) {
  const fresh = element('div', '', ...children).childNodes;
  const isSame = fresh.length === target.childNodes.length && [...fresh].every((node, at) => node.isEqualNode(target.childNodes[at]));
  const selection = getSelection();
  if (!isSame && (selection.isCollapsed || !target.contains(selection.anchorNode))) target.replaceChildren(...fresh);
}

/**
 * A table. A column is [title, class, function from a row to the content]; the first one holds the rows' headers.
 * A row can have a `tone`, its class, and a `rest`: one text that replaces the cells from the column `restFrom` on.
 */
export function table(columns, rows, restFrom = columns.length) {
  const titles = columns.map(([title, className]) => Object.assign(element('th', className, title), { scope: 'col' }));
  const body = rows.map((row) => {
    const cells = (row.rest ? columns.slice(0, restFrom) : columns).map(([title, className, content], at) => {
      const cell = element(at === 0 ? 'th' : 'td', className, ...[content(row)].flat());
      if (at === 0) cell.scope = 'row';
      else cell.dataset.title = title;
      if (cell.textContent === '–') cell.classList.add('blank');
      return cell;
    });
    if (row.rest) cells.push(Object.assign(element('td', 'rest', row.rest), { colSpan: columns.length - restFrom }));
    return element('tr', row.tone, ...cells);
  });
  return element('table', '', element('thead', '', element('tr', '', ...titles)), element('tbody', '', ...body));
}
