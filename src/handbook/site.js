// Labels each table cell with its column's heading, which site.css shows on narrow screens.
for (const table of document.querySelectorAll("main table")) {
  const headings = [...table.querySelectorAll("thead th")].map((heading) => heading.textContent);
  const cells = [...table.querySelectorAll("tbody td")];
  for (const cell of cells) {
    cell.dataset.heading = headings[cell.cellIndex];
  }

  // Tables of figures stay tables.
  const SENTENCE_CHARACTERS = 60;
  table.classList.toggle("sentences", cells.some((cell) => cell.textContent.length > SENTENCE_CHARACTERS));
}

// An option such as --since must not break at its hyphens.
for (const code of document.querySelectorAll("main :not(pre) > code")) {
  code.classList.toggle("option", /^--?[\w-]{1,24}$/.test(code.textContent));
}
