// A message's file, and the full-size view of an image.
import { useEffect, useRef, useState } from "preact/hooks";
import { request } from "../api.js";
import { ErrorText, html, Icon, IconButton, openDialog, saveFile, useSeen } from "../components.js";
import { formatSize } from "../format.js";

function Viewer({ url, name }) {
  const [actualSize, setActualSize] = useState(false);
  return html`
    <div class="viewer ${actualSize ? "" : "fit"}" role="region" aria-label="Image" tabindex="0">
      <img src=${url} alt=${name} />
    </div>
    <label><input type="checkbox" role="switch" onChange=${() => setActualSize(!actualSize)} />Actual size</label>`;
}

function Preview({ url, name, onError }) {
  const open = () => openDialog({ title: name, body: html`<${Viewer} url=${url} name=${name} />` });
  return html`
    <button class="preview" aria-label="Open ${name}" disabled=${!url} onClick=${open}>
      ${url && html`<img src=${url} alt="Preview of ${name}" onError=${onError} />`}
    </button>`;
}

export function Attachment({ room, file, progress }) {
  const element = useRef();
  const seen = useSeen(element);
  const [preview, setPreview] = useState();
  const [error, setError] = useState();
  const path = `rooms/${room}/files/${file.id}`;

  async function loadPreview() {
    const response = await request(`${path}?preview`);
    return URL.createObjectURL(await response.blob());
  }
  useEffect(() => {
    if (!seen || !file.preview) return;
    const loading = loadPreview().catch(setError);
    loading.then(setPreview);
    return () => loading.then(URL.revokeObjectURL);
  }, [seen]);

  const onError = () => setError(new Error("this file is not a valid image"));
  function download() {
    setError(null);
    saveFile(path, file.name).catch(setError);
  }
  return html`
    <div class="card attachment" ref=${element}>
      ${file.preview && !error && html`<${Preview} url=${preview} name=${file.name} onError=${onError} />`}
      <div class="row">
        <${Icon} icon="file" />
        <div class="grow"><strong>${file.name}</strong><small>${formatSize(file.size)}</small></div>
        <${IconButton} icon="download" label="Download ${file.name}" onClick=${download} />
      </div>
      ${progress !== undefined && !file.preview && html`<progress aria-label="Downloading" value=${progress} />`}
      <${ErrorText} error=${error} />
    </div>`;
}
