import { Boxes } from "lucide-preact";
import { useView } from "../../api";
import { EmptyState, Page, View } from "../../components";
import { ServiceTable } from "./ServiceTable";

export function ServicesPage() {
  const result = useView({ view: "services" });
  const empty = (
    <EmptyState icon={Boxes} title="No services yet" command="orca service create --name web -p 8080:80 nginx">
      A service keeps a number of containers running. Create one, or deploy a Compose file.
    </EmptyState>
  );
  return (
    <Page title="Services" description="Long-running services and jobs, in all stacks and projects.">
      <View result={result} what="services">
        {(services) => <ServiceTable services={services} empty={empty} />}
      </View>
    </Page>
  );
}
