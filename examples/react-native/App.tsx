import AsyncStorage from '@react-native-async-storage/async-storage';
import { useEffect } from 'react';
import { Alert, Button, FlatList, Text, View } from 'react-native';
import { Tidewire, subject } from 'tidewire';
import { useList, usePending, useRefused } from 'tidewire/react';
import { followApp } from './lifecycle';
import { fetchToken, node, user } from './login';

interface Order {
  item?: string;
}

// Make one client for each login.
const client = new Tidewire({ nodes: [node], token: fetchToken, store: AsyncStorage, storeKey: user });
// An order that the outbox or the store does not take is not in `refused`, so the user must hear of it here.
client.on('error', ({ mid, message }) => (mid ? Alert.alert('An order may be lost', message) : console.warn(message)));

export function App() {
  // Keep this above your navigation, so that leaving a screen does not pause the client.
  useEffect(() => followApp(client), []);
  return <Orders />;
}

function Orders() {
  const { rows, isLive, error } = useList<Order>(client, `${subject('orders', user)}/*`);
  const waiting = usePending(client).filter((publish) => publish.isStored);
  const refused = useRefused<Order>(client);
  const order = () => {
    // The publish waits in the store while there is no network. If it fails, `refused` or `error` has it.
    client.publish(subject('orders', `${user}/${Date.now()}`), { item: 'green tea 🍵' }).catch(() => {});
  };
  return (
    <View style={{ flex: 1, gap: 8, paddingHorizontal: 16, paddingVertical: 64 }}>
      {!isLive && <Text>{error?.message ?? 'Not live'}</Text>}
      {waiting.length > 0 && <Text>{`${waiting.length} waiting`}</Text>}
      {refused.map(({ mid, value, error }) => (
        <Button key={mid} title={`${value.item}: ${error.message}`} onPress={() => void client.dismiss(mid)} />
      ))}
      <FlatList data={rows} keyExtractor={(row) => row.subject} renderItem={({ item }) => <Text>{item.value.item ?? '?'}</Text>} />
      <Button title="Order tea" onPress={order} />
    </View>
  );
}
