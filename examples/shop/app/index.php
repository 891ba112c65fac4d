<?php
// GET / lists the products, GET /buy?product=NAME orders one, and GET /health checks the database.

$password = trim(file_get_contents('/run/secrets/db_password'));
$db = new PDO('pgsql:host=db;dbname=postgres', 'shop', $password);
header('Content-Type: text/plain');

function count_visit(): int
{
    $cache = stream_socket_client('tcp://cache:6379');
    fwrite($cache, "INCR visits\r\n");
    return (int) substr(fgets($cache), 1);
}

switch (parse_url($_SERVER['REQUEST_URI'], PHP_URL_PATH)) {
    case '/':
        foreach ($db->query('SELECT name, stock FROM products ORDER BY name') as $product) {
            echo "{$product['name']}: {$product['stock']} in stock\n";
        }
        echo 'visit ', count_visit(), "\n";
        break;
    case '/buy':
        $order = $db->prepare('UPDATE products SET stock = stock - 1 WHERE name = ? AND stock > 0');
        $order->execute([$_GET['product'] ?? '']);
        echo $order->rowCount() ? "ordered\n" : "not available\n";
        break;
    case '/health':
        echo "ok\n";
        break;
    default:
        http_response_code(404);
}
