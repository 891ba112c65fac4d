import { Package } from "lucide-preact";
import { useView } from "../../api";
import type { ImageRow } from "../../api/generated";
import {
  Badge,
  type Column,
  EmptyState,
  formatBytes,
  Id,
  Name,
  Page,
  plural,
  shortImage,
  Table,
  useQueryParam,
  View,
} from "../../components";
import { NodeSelect } from "../nodes/NodeSelect";
import { CONTAINERS, CREATED } from "./cells";

/** Returns the tags of an image, or the repositories of an untagged one. */
function names({ tags, digests }: ImageRow): string[] {
  return [...new Set((tags.length > 0 ? tags : digests).map(shortImage))];
}

function Names(image: ImageRow) {
  return (
    <div class="row">
      {names(image).map((name) => (
        <strong key={name}>
          <Name value={name} />
        </strong>
      ))}
      {image.tags.length === 0 && <Badge>Untagged</Badge>}
    </div>
  );
}

const COLUMNS: Column<ImageRow>[] = [
  { id: "name", header: "Image", cell: (image) => <Names {...image} />, sort: (image) => names(image)[0] },
  { id: "id", header: "ID", cell: (image) => <Id value={image.id} /> },
  { id: "platform", header: "Platform", cell: (image) => <Name value={image.platform} />, secondary: true },
  { id: "size", header: "Size", cell: (image) => formatBytes(image.size), sort: (image) => image.size, align: "right" },
  CONTAINERS,
  CREATED,
];

export function ImagesPage() {
  const [node] = useQueryParam("node");
  const images = useView({ view: "images", node });
  return (
    <Page
      title="Images"
      description="The images on one node. Sizes include layers that images share."
      actions={<NodeSelect />}
    >
      <View result={images} what="images">
        {(rows) => (
          <Table
            label="Images"
            rows={rows}
            rowKey={(image) => image.id}
            columns={COLUMNS}
            defaultSort="name"
            search={(image) => [image.id, ...image.tags, ...image.digests].join(" ")}
            filters={[{ id: "usage", label: "Usage", value: (image) => (image.containers > 0 ? "in use" : "unused") }]}
            toolbar={rows.length > 0 && <span class="muted">{plural(rows.length, "image")}</span>}
            empty={
              <EmptyState icon={Package} title="No images on this node">
                A node fetches an image when a container needs it.
              </EmptyState>
            }
          />
        )}
      </View>
    </Page>
  );
}
