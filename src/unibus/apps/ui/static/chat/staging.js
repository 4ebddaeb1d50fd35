// Files that wait in the composer until the user sends or removes them.
import { useEffect, useMemo } from "preact/hooks";
import { html, Icon, IconButton } from "../common/components.js";
import { formatSize } from "../common/format.js";

const THUMBNAIL_NAME = /\.(gif|jpe?g|png|webp)$/i; // SVG can contain scripts

/**
 * Return the files of a paste, unless it is formatted text: office programs add a picture of whatever is copied.
 * @param {DataTransfer} clipboard
 * @returns {File[]}
 */
export function pastedFiles(clipboard) {
  const isText = clipboard.types.includes("text/html") && clipboard.types.includes("text/plain");
  return isText ? [] : [...clipboard.files];
}

function Thumbnail({ file }) {
  const url = useMemo(() => URL.createObjectURL(file.content), [file.id]);
  useEffect(() => () => URL.revokeObjectURL(url), [url]);
  return html`<img src=${url} alt="" />`;
}

const StagedFile = ({ file, onRemove }) => html`
  <div class="card row">
    ${file.content && THUMBNAIL_NAME.test(file.name) ? html`<${Thumbnail} file=${file} />` : html`<${Icon} icon="file" />`}
    <div class="grow"><strong>${file.name}</strong><small>${file.content ? formatSize(file.content.size) : "Not kept"}</small></div>
    <${IconButton} icon="x" label="Remove ${file.name}" onClick=${onRemove} />
  </div>`;

export function StagedFiles({ files, setFiles }) {
  if (!files.length) return null;
  const remove = (file) => setFiles(files.filter((other) => other !== file));
  return html`
    <section class="staged" aria-label="Files to send">
      ${files.map((file) => html`<${StagedFile} key=${file.id} file=${file} onRemove=${() => remove(file)} />`)}
    </section>`;
}
